//! Converts MessagePack to JSON as a stream. The transcoders of serde need whole strings, and know
//! neither our extensions nor keys that are not strings.

use std::io::{self, BufRead, Read, Write};

use base64::prelude::BASE64_STANDARD;
use base64::write::EncoderWriter;
use littleraft::internal::{PACKED, SOME};
use rmp::Marker;

use super::text::write_escaped;

/// The nesting that commands have at most, with room for their `Some`s.
const DEPTH_MAX: usize = 256;
const TEXT_CHUNK_BYTES: usize = 64 << 10;

/// A value, or the start of one with this length.
#[derive(Clone, Copy)]
pub(super) enum Token {
    Nil,
    Bool(bool),
    Signed(i64),
    Unsigned(u64),
    F32(f32),
    F64(f64),
    Text(u64),
    Bytes(u64),
    /// The length includes the type.
    Extension(u64),
    Array(u64),
    Map(u64),
}

/// Where a value is.
#[derive(Clone, Copy, Default)]
pub(super) struct Place {
    depth: usize,
    /// Inside a key, further keys are not quoted, because each level would double the escapes.
    is_in_key: bool,
}

impl Place {
    pub(super) const KEY: Self = Self { depth: 0, is_in_key: true };

    fn inner(self) -> io::Result<Self> {
        if self.depth == DEPTH_MAX {
            return Err(invalid());
        }
        Ok(Self { depth: self.depth + 1, ..self })
    }
}

pub(super) fn invalid() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the data is not MessagePack")
}

/// Fails unless `input` is exactly one value.
pub(super) fn skip_all(input: impl BufRead) -> io::Result<()> {
    let mut reader = Reader::new(input);
    let mut values = 1u64;
    while values > 0 {
        values -= 1;
        match reader.token()? {
            Token::Array(count) => values = values.saturating_add(count),
            Token::Map(count) => values = values.saturating_add(2 * count),
            Token::Text(length) | Token::Bytes(length) | Token::Extension(length) => {
                reader.copy(length, &mut io::sink())?
            }
            _ => {}
        }
    }
    reader.finish()
}

pub(super) struct Reader<R> {
    input: R,
    text: Vec<u8>,
}

impl<R: BufRead> Reader<R> {
    pub(super) fn new(input: R) -> Self {
        Self { input, text: Vec::new() }
    }

    /// Fails if any input remains.
    pub(super) fn finish(mut self) -> io::Result<()> {
        if self.input.fill_buf()?.is_empty() { Ok(()) } else { Err(invalid()) }
    }

    #[inline]
    pub(super) fn token(&mut self) -> io::Result<Token> {
        use Marker::*;

        Ok(match Marker::from_u8(self.unsigned::<1>()? as u8) {
            Null => Token::Nil,
            marker @ (True | False) => Token::Bool(marker == True),
            FixPos(number) => Token::Unsigned(number.into()),
            FixNeg(number) => Token::Signed(number.into()),
            U8 => Token::Unsigned(self.unsigned::<1>()?),
            U16 => Token::Unsigned(self.unsigned::<2>()?),
            U32 => Token::Unsigned(self.unsigned::<4>()?),
            U64 => Token::Unsigned(self.unsigned::<8>()?),
            I8 => Token::Signed((self.unsigned::<1>()? as i8).into()),
            I16 => Token::Signed((self.unsigned::<2>()? as i16).into()),
            I32 => Token::Signed((self.unsigned::<4>()? as i32).into()),
            I64 => Token::Signed(self.unsigned::<8>()? as i64),
            F32 => Token::F32(f32::from_bits(self.unsigned::<4>()? as u32)),
            F64 => Token::F64(f64::from_bits(self.unsigned::<8>()?)),
            FixStr(length) => Token::Text(length.into()),
            Str8 => Token::Text(self.unsigned::<1>()?),
            Str16 => Token::Text(self.unsigned::<2>()?),
            Str32 => Token::Text(self.unsigned::<4>()?),
            Bin8 => Token::Bytes(self.unsigned::<1>()?),
            Bin16 => Token::Bytes(self.unsigned::<2>()?),
            Bin32 => Token::Bytes(self.unsigned::<4>()?),
            FixArray(count) => Token::Array(count.into()),
            Array16 => Token::Array(self.unsigned::<2>()?),
            Array32 => Token::Array(self.unsigned::<4>()?),
            FixMap(count) => Token::Map(count.into()),
            Map16 => Token::Map(self.unsigned::<2>()?),
            Map32 => Token::Map(self.unsigned::<4>()?),
            marker @ (FixExt1 | FixExt2 | FixExt4 | FixExt8 | FixExt16) => {
                Token::Extension(1 + (1 << (marker.to_u8() - FixExt1.to_u8())))
            }
            Ext8 => Token::Extension(1 + self.unsigned::<1>()?),
            Ext16 => Token::Extension(1 + self.unsigned::<2>()?),
            Ext32 => Token::Extension(1 + self.unsigned::<4>()?),
            Reserved => return Err(invalid()),
        })
    }

    #[inline]
    fn unsigned<const BYTES: usize>(&mut self) -> io::Result<u64> {
        let mut bytes = [0; 8];
        self.input.read_exact(&mut bytes[8 - BYTES..])?;
        Ok(u64::from_be_bytes(bytes))
    }

    pub(super) fn write_next(&mut self, place: Place, out: &mut impl Write) -> io::Result<()> {
        let token = self.token()?;
        self.write(token, place, out)
    }

    /// Writes the value that starts with `token`.
    pub(super) fn write(
        &mut self,
        token: Token,
        place: Place,
        out: &mut impl Write,
    ) -> io::Result<()> {
        match token {
            Token::Nil => out.write_all(b"null"),
            Token::Bool(value) => Ok(serde_json::to_writer(out, &value)?),
            Token::Signed(value) => Ok(serde_json::to_writer(out, &value)?),
            Token::Unsigned(value) => Ok(serde_json::to_writer(out, &value)?),
            Token::F32(value) if value.is_finite() => Ok(serde_json::to_writer(out, &value)?),
            Token::F64(value) if value.is_finite() => Ok(serde_json::to_writer(out, &value)?),
            Token::F32(value) => write!(out, "\"{value}\""),
            Token::F64(value) => write!(out, "\"{value}\""),
            Token::Text(length) => self.write_text(length, out),
            Token::Bytes(length) => self.write_bytes(length, out),
            Token::Extension(length) => self.write_extension(length, place.inner()?, out),
            Token::Array(count) => {
                write_list(b"[]", count, out, |out| self.write_next(place.inner()?, out))
            }
            Token::Map(count) => write_list(b"{}", count, out, |out| {
                self.write_key(place.inner()?, out)?;
                out.write_all(b":")?;
                self.write_next(place.inner()?, out)
            }),
        }
    }

    /// A key that is not a string in JSON becomes one.
    fn write_key(&mut self, place: Place, out: &mut impl Write) -> io::Result<()> {
        let token = self.token()?;
        if place.is_in_key || matches!(token, Token::Text(_) | Token::Bytes(_)) {
            return self.write(token, place, out);
        }
        let mut key = Vec::new();
        self.write(token, Place { is_in_key: true, ..place }, &mut key)?;
        Ok(serde_json::to_writer(out, &String::from_utf8_lossy(&key))?)
    }

    fn write_text(&mut self, mut length: u64, out: &mut impl Write) -> io::Result<()> {
        out.write_all(b"\"")?;
        self.text.clear();
        while length > 0 {
            let (start, count) = (self.text.len(), length.min(TEXT_CHUNK_BYTES as u64));
            self.text.resize(start + count as usize, 0);
            self.input.read_exact(&mut self.text[start..])?;
            length -= count;
            // The last character may continue in the next chunk.
            let text = str::from_utf8(&self.text).or_else(|error| {
                let is_split = error.error_len().is_none() && length > 0;
                let valid = str::from_utf8(&self.text[..error.valid_up_to()]).ok();
                valid.filter(|_| is_split).ok_or_else(invalid)
            })?;
            write_escaped(text, out)?;
            self.text.drain(..text.len());
        }
        out.write_all(b"\"")
    }

    /// Writes the next `length` bytes as a string in Base64.
    pub(super) fn write_bytes(&mut self, length: u64, out: &mut impl Write) -> io::Result<()> {
        out.write_all(b"\"")?;
        let mut encoder = EncoderWriter::new(out, &BASE64_STANDARD);
        self.copy(length, &mut encoder)?;
        encoder.finish()?.write_all(b"\"")
    }

    fn write_extension(
        &mut self,
        length: u64,
        place: Place,
        out: &mut impl Write,
    ) -> io::Result<()> {
        let mut name = Vec::new();
        self.copy(length.min(SOME.len() as u64), &mut name)?;
        let rest = length - name.len() as u64;
        if name == SOME {
            out.write_all(br#"{"Some":"#)?;
            self.write_next(place, out)?;
            return out.write_all(b"}");
        } else if name == PACKED {
            return write_list(b"[]", rest, out, |out| {
                Ok(serde_json::to_writer(out, &self.unsigned::<1>()?)?)
            });
        }
        write!(out, r#"{{"extension":{},"bytes":"#, name[0] as i8)?;
        Reader::new(name[1..].chain(&mut self.input)).write_bytes(length - 1, out)?;
        out.write_all(b"}")
    }

    fn copy(&mut self, mut length: u64, out: &mut impl Write) -> io::Result<()> {
        while length > 0 {
            let buffered = self.input.fill_buf()?;
            let count = length.min(buffered.len() as u64) as usize;
            if count == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            out.write_all(&buffered[..count])?;
            self.input.consume(count);
            length -= count as u64;
        }
        Ok(())
    }
}

fn write_list<W: Write>(
    [open, close]: &[u8; 2],
    count: u64,
    out: &mut W,
    mut write_item: impl FnMut(&mut W) -> io::Result<()>,
) -> io::Result<()> {
    out.write_all(&[*open])?;
    for number in 0..count {
        if number > 0 {
            out.write_all(b",")?;
        }
        write_item(out)?;
    }
    out.write_all(&[*close])
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use littleraft::internal::Format;
    use littleraft::raw::Encoding;
    use serde::Serialize;
    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};

    use super::*;

    fn convert(bytes: &[u8]) -> io::Result<String> {
        let (mut reader, mut out) = (Reader::new(bytes), Vec::new());
        reader.write_next(Place::default(), &mut out)?;
        reader.finish().map(|()| String::from_utf8(out).unwrap())
    }

    fn encode<T: Serialize + DeserializeOwned>(value: &T) -> Vec<u8> {
        Encoding::MESSAGE_PACK.encode_checked(value, Format::Packed).unwrap().into()
    }

    fn to_json<T: Serialize + DeserializeOwned>(value: &T) -> Value {
        serde_json::from_str(&convert(&encode(value)).unwrap()).unwrap()
    }

    #[test]
    fn values_are_those_of_serde_json() {
        let numbers: Vec<_> = (0..64).map(|bits| (1u64 << bits, i64::MIN >> bits)).collect();
        let texts = [0, 31, 255, 65_535, 70_000].map(|count| "a€".repeat(count));
        let keys = BTreeMap::from([(1, 0.1), (-300, -2.5e300)]);
        let value = (numbers, texts, keys, [true, false], vec![7u8; 70_000], None::<u8>);
        assert_eq!(to_json(&value), serde_json::to_value(&value).unwrap());
    }

    #[test]
    fn values_that_json_lacks_stay_distinct() {
        let keys = BTreeMap::from([((1, "a".to_string()), f32::NAN)]);
        let expected = json!([{"[1,\"a\"]": "NaN"}, null, {"Some": null}]);
        assert_eq!(to_json(&(keys, None::<()>, Some(()))), expected);
        assert_eq!(convert(&[0xc4, 2, 1, 2]).unwrap(), r#""AQI=""#);
        assert_eq!(convert(&[0xd5, 9, 1, 2]).unwrap(), r#"{"extension":9,"bytes":"AQI="}"#);
    }

    #[test]
    fn text_cannot_control_a_terminal() {
        let text = "\x1b[2J\r\n\x7f\u{9b}\u{202e}\"\\ é中".to_string();
        let printed = convert(&encode(&text)).unwrap();
        assert_eq!(printed, r#""\u001b[2J\u000d\n\u007f\u009b\u202e\"\\ é中""#);
        assert_eq!(to_json(&text), text);
    }

    #[test]
    fn damaged_input_is_rejected_or_is_valid_json() {
        let intact =
            encode(&(Some(()), BTreeMap::from([([1, 2], "é".to_string())]), vec![1u8; 28]));
        for (at, byte) in (0..intact.len()).flat_map(|at| (0..=255).map(move |byte| (at, byte))) {
            assert!(convert(&intact[..at]).is_err() && skip_all(&intact[..at]).is_err());
            let mut damaged = intact.clone();
            damaged[at] = byte;
            if let Ok(text) = convert(&damaged) {
                serde_json::from_str::<Value>(&text).unwrap();
            }
        }
        assert!(convert(&[0x81; 100_000]).is_err() && convert(&[0x91; 100_000]).is_err());
    }
}

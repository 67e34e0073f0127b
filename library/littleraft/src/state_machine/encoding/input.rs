//! The bytes that the decoder reads.

use std::borrow::Cow;
use std::io::Read;

use rmp::Marker;
use serde::de::Error as _;
use serde::de::value::Error;

/// The least size of one read from a stream.
const READ_BYTES: usize = 64 << 10;

/// A slice or a stream. One type serves both, so that a type's decoder is compiled only once.
pub(super) struct Input<'a> {
    buffer: Cow<'a, [u8]>,
    at: usize,
    stream: Option<&'a mut dyn Read>,
}

impl<'a> Input<'a> {
    #[inline(always)]
    pub(super) fn new(bytes: &'a [u8], stream: Option<&'a mut dyn Read>) -> Self {
        Self { buffer: bytes.into(), at: 0, stream }
    }

    /// Returns at least the next `length` bytes without consuming them, or all if fewer remain.
    #[inline(always)]
    pub(super) fn peek(&mut self, length: usize) -> Result<&[u8], Error> {
        if self.buffer.len() - self.at < length {
            self.fill(length)?;
        }
        Ok(&self.buffer[self.at..])
    }

    /// The buffer grows only with the bytes that arrive, because `length` may be corrupt.
    #[cold]
    fn fill(&mut self, length: usize) -> Result<(), Error> {
        let Some(stream) = &mut self.stream else { return Ok(()) };
        let buffer = self.buffer.to_mut();
        buffer.drain(..self.at);
        self.at = 0;
        let missing = READ_BYTES.max(length - buffer.len());
        stream.take(missing as u64).read_to_end(buffer).map(drop).map_err(Error::custom)
    }

    #[inline(always)]
    pub(super) fn take(&mut self, length: usize) -> Result<&[u8], Error> {
        if self.peek(length)?.len() < length {
            return Err(Error::custom("unexpected end of the input"));
        }
        self.at += length;
        Ok(&self.buffer[self.at - length..self.at])
    }

    #[inline(always)]
    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        Ok(self.take(N)?.try_into().expect("slice should have the requested length"))
    }

    /// Returns the next marker without consuming it. At the end, that is an invalid one.
    #[inline(always)]
    pub(super) fn peek_marker(&mut self) -> Result<Marker, Error> {
        Ok(self.peek(1)?.first().map_or(Marker::Reserved, |byte| Marker::from_u8(*byte)))
    }

    /// Consumes the marker of a string, a collection or an extension, and returns its length.
    #[inline(always)]
    pub(super) fn length(&mut self, marker: Marker) -> Result<usize, Error> {
        use Marker::*;

        self.take(1)?;
        Ok(match marker {
            FixStr(length) | FixArray(length) | FixMap(length) => length.into(),
            Str8 | Bin8 | Ext8 => u8::from_be_bytes(self.array()?).into(),
            Str16 | Bin16 | Ext16 | Array16 | Map16 => u16::from_be_bytes(self.array()?).into(),
            Str32 | Bin32 | Ext32 | Array32 | Map32 => u32::from_be_bytes(self.array()?) as usize,
            FixExt1 | FixExt2 | FixExt4 | FixExt8 | FixExt16 => 1 << (marker.to_u8() - 0xd4),
            _ => return Err(Error::custom("invalid MessagePack")),
        })
    }

    /// Consumes the next value if it is `name` as a short string, and is already in the buffer.
    #[inline(always)]
    pub(super) fn skip_name(&mut self, name: &str) -> bool {
        let Some([marker, bytes @ ..]) = self.buffer.get(self.at..=self.at + name.len()) else {
            return false;
        };
        let is_found = name.len() < 32
            && *marker == Marker::FixStr(name.len() as u8).to_u8()
            && is_equal(bytes, name.as_bytes());
        self.at += if is_found { 1 + name.len() } else { 0 };
        is_found
    }

    /// Consumes a string or bytes.
    #[inline(always)]
    pub(super) fn contents(&mut self, marker: Marker) -> Result<&[u8], Error> {
        let length = self.length(marker)?;
        self.take(length)
    }
}

/// Compares slices of the same length. For a typical name, that is faster than a call of `memcmp`.
#[inline(always)]
fn is_equal(one: &[u8], other: &[u8]) -> bool {
    fn ends<const N: usize>(bytes: &[u8]) -> (Option<&[u8; N]>, Option<&[u8; N]>) {
        (bytes.first_chunk(), bytes.last_chunk())
    }
    match one.len() {
        4..8 => ends::<4>(one) == ends(other),
        8..=16 => ends::<8>(one) == ends(other),
        _ => one == other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_exact_name_is_skipped() {
        for length in 0..40 {
            let name = "n".repeat(length);
            let mut encoded = Vec::new();
            rmp::encode::write_str(&mut encoded, &name).unwrap();
            let skipped = |bytes: &[u8]| {
                let mut input = Input::new(bytes, None);
                (input.skip_name(&name), input.at)
            };
            assert_eq!(
                skipped(&encoded),
                if length < 32 { (true, length + 1) } else { (false, 0) }
            );
            for at in 0..encoded.len() {
                let mut other = encoded.clone();
                other[at] ^= 1;
                assert_eq!([skipped(&other), skipped(&encoded[..at])], [(false, 0); 2]);
            }
        }
    }
}

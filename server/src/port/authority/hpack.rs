//! Finds the `:authority` field in an HPACK header block (RFC 7541).
//!
//! The client and the server each keep a dynamic table of previously sent fields, and the client
//! refers to those fields by index. After an invalid authority has been overwritten, the server's
//! table stores the replacement value, so later references to that entry need no special handling.
//! If the entry is evicted from the table, the client sends the value again.

use std::borrow::Cow;

use axum::http::uri::Authority;

const AUTHORITY: &[u8] = b":authority";
/// The index of `:authority` in the static table.
const AUTHORITY_INDEX: usize = 1;
/// The Huffman flag, in the first byte of a string's length.
const COMPRESSED: u8 = 0x80;
/// The maximum number of continuation bytes in an integer. The HTTP/2 library rejects longer
/// integers.
const INTEGER_BYTES_MAX: usize = 4;

/// The length of the shortest Huffman code in bits.
const CODE_BITS_MIN: usize = 5;
/// The characters whose Huffman codes are 5 bits long, 6 bits long and so on, in code order.
/// Characters with longer codes are omitted, because no client uses them in an authority.
const CHARACTERS: [&[u8]; 11] = [
    b"012aceiost",
    b" %-./3456789=A_bdfghlmnpru",
    b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz",
    b"&*,;XZ",
    b"",
    b"!\"()?",
    b"'+|",
    b"#>",
    b"\0$@[]~",
    b"^}",
    b"<`{",
];

/// Overwrites the authority in a header block if the HTTP/2 library would reject it.
pub(super) fn overwrite_invalid_authority(fields: &mut [u8]) {
    let Some((at, authority)) = find_authority(fields) else {
        return;
    };
    let Some(text) = authority.text() else {
        return;
    };
    let length = authority.bytes.len();
    // The client computes the size of its dynamic table from the decoded length of the authority.
    // The replacement must not exceed that length, because the server's table would otherwise evict
    // fields that the client still references.
    if Authority::try_from(&*text).is_err() && length <= text.len() {
        let value = at + authority.length_bytes;
        fields[at] &= !COMPRESSED;
        fields[value..value + length].fill(b'x');
    }
}

/// Returns the authority's offset and value, or `None` if the client references a previously sent
/// value.
fn find_authority(fields: &[u8]) -> Option<(usize, Literal<'_>)> {
    let mut rest = fields;
    loop {
        let (index_bits, has_value) = match *rest.first()? {
            0x80.. => (7, false),
            0x40.. => (6, true),
            // A dynamic table size update, not a field.
            0x20.. => (5, false),
            _ => (4, true),
        };
        let index = take_integer(&mut rest, index_bits)?;
        if !has_value {
            continue;
        }
        let is_authority = match index {
            0 => take_literal(&mut rest)?.text()? == AUTHORITY,
            index => index == AUTHORITY_INDEX,
        };
        let at = fields.len() - rest.len();
        let value = take_literal(&mut rest)?;
        if is_authority {
            return Some((at, value));
        }
    }
}

/// A string literal as sent on the wire.
struct Literal<'a> {
    bytes: &'a [u8],
    is_compressed: bool,
    /// The size of the length prefix.
    length_bytes: usize,
}

impl<'a> Literal<'a> {
    /// Decodes the string. Returns `None` if it contains a character with a long Huffman code.
    fn text(&self) -> Option<Cow<'a, [u8]>> {
        if self.is_compressed {
            decompress(self.bytes).map(Cow::Owned)
        } else {
            Some(Cow::Borrowed(self.bytes))
        }
    }
}

fn take_literal<'a>(fields: &mut &'a [u8]) -> Option<Literal<'a>> {
    let before = fields.len();
    let is_compressed = fields.first()? & COMPRESSED != 0;
    let length = take_integer(fields, 7)?;
    let length_bytes = before - fields.len();
    let bytes = fields.split_off(..length)?;
    Some(Literal { bytes, is_compressed, length_bytes })
}

/// Consumes an HPACK integer with a prefix of `bits` bits. If all prefix bits are set, continuation
/// bytes follow and add 7 bits each, least significant first. The high bit of a continuation byte
/// indicates that another byte follows.
fn take_integer(fields: &mut &[u8], bits: u32) -> Option<usize> {
    let mask = (1 << bits) - 1;
    let mut number = usize::from(fields.split_off_first()? & mask);
    if number < usize::from(mask) {
        return Some(number);
    }
    for position in 0..INTEGER_BYTES_MAX {
        let byte = fields.split_off_first()?;
        number += usize::from(byte & 0x7f) << (7 * position);
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}

/// Decodes a Huffman-encoded string. The code is canonical: codes of the same length are
/// consecutive and precede all longer codes. The padding in the last byte is an incomplete code and
/// yields no character.
fn decompress(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut text = Vec::new();
    let mut code = 0;
    let mut length = 0;
    for position in 0..bytes.len() * 8 {
        let bit = bytes[position / 8] >> (7 - position % 8) & 1;
        // `code` is relative to the first code of this length.
        code = code * 2 + usize::from(bit);
        length += 1;
        if length < CODE_BITS_MIN {
            continue;
        }
        let characters = CHARACTERS.get(length - CODE_BITS_MIN)?;
        match characters.get(code) {
            Some(character) => {
                text.push(*character);
                code = 0;
                length = 0;
            }
            None => code -= characters.len(),
        }
    }
    Some(text)
}

//! Finds the name in a block of fields, which HPACK compresses (RFC 7541).
//!
//! Both sides keep a table of fields that were sent before, and the client refers to them by number. The table here gets the
//! overwritten name. So a client that refers to it needs nothing further. A name that the table has lost is sent again.

use std::borrow::Cow;

use axum::http::uri::Authority;

const AUTHORITY: &[u8] = b":authority";
/// The number of that field in the table.
const AUTHORITY_INDEX: usize = 1;
/// The bit that says that a string is compressed. It is in the byte that the string's length begins with.
const COMPRESSED: u8 = 0x80;
/// The most further bytes of a number. The library refuses longer ones.
const NUMBER_BYTES_MAX: usize = 4;

/// The shortest code of a character has so many bits.
const CODE_BITS_MIN: usize = 5;
/// The characters with codes of 5 bits, of 6, and so on, in the order of their codes. Those with longer codes are in no client's name.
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

/// Overwrites the name in a block of fields if the library would refuse it.
pub(super) fn overwrite_refused_name(fields: &mut [u8]) {
    let Some((at, name)) = find_name(fields) else {
        return;
    };
    let Some(text) = name.text() else {
        return;
    };
    let length = name.bytes.len();
    // The client's table counts the characters of the name. If ours counted more, it would lose fields that the client still refers to.
    if Authority::try_from(&*text).is_err() && length <= text.len() {
        let value = at + name.length_bytes;
        fields[at] &= !COMPRESSED;
        fields[value..value + length].fill(b'x');
    }
}

/// Returns the name and where it begins. There is none if the client refers to a name that it has sent before.
fn find_name(fields: &[u8]) -> Option<(usize, Text<'_>)> {
    let mut rest = fields;
    loop {
        let (index_bits, has_value) = match *rest.first()? {
            0x80.. => (7, false),
            0x40.. => (6, true),
            // This is no field, but a new size of the table.
            0x20.. => (5, false),
            _ => (4, true),
        };
        let index = take_number(&mut rest, index_bits)?;
        if !has_value {
            continue;
        }
        let is_name = match index {
            0 => take_text(&mut rest)?.text()? == AUTHORITY,
            index => index == AUTHORITY_INDEX,
        };
        let at = fields.len() - rest.len();
        let value = take_text(&mut rest)?;
        if is_name {
            return Some((at, value));
        }
    }
}

/// A string as it is sent.
struct Text<'a> {
    bytes: &'a [u8],
    is_compressed: bool,
    /// The size of the length before it.
    length_bytes: usize,
}

impl<'a> Text<'a> {
    /// Returns the characters. There are none if a character has a long code.
    fn text(&self) -> Option<Cow<'a, [u8]>> {
        match self.is_compressed {
            true => decompress(self.bytes).map(Cow::Owned),
            false => Some(Cow::Borrowed(self.bytes)),
        }
    }
}

fn take_text<'a>(fields: &mut &'a [u8]) -> Option<Text<'a>> {
    let before = fields.len();
    let is_compressed = fields.first()? & COMPRESSED != 0;
    let length = take_number(fields, 7)?;
    let length_bytes = before - fields.len();
    let bytes = fields.split_off(..length)?;
    Some(Text {
        bytes,
        is_compressed,
        length_bytes,
    })
}

/// Takes a number that begins in the last `bits` of the next byte. If these bits are all set, further bytes add to it, the lowest
/// first, with 7 bits in each. The highest bit says that another one follows.
fn take_number(fields: &mut &[u8], bits: u32) -> Option<usize> {
    let mask = (1 << bits) - 1;
    let mut number = usize::from(fields.split_off_first()? & mask);
    if number < usize::from(mask) {
        return Some(number);
    }
    for place in 0..NUMBER_BYTES_MAX {
        let byte = fields.split_off_first()?;
        number += usize::from(byte & 0x7f) << (7 * place);
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}

/// Decompresses a string. Codes of one length follow each other, and those of the next length begin after them. The bits that fill up
/// the last byte are the beginning of a code, and give no character.
fn decompress(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut text = Vec::new();
    let (mut code, mut length) = (0, 0);
    for place in 0..bytes.len() * 8 {
        let bit = bytes[place / 8] >> (7 - place % 8) & 1;
        // `code` counts from the first code of this length.
        code = code * 2 + usize::from(bit);
        length += 1;
        if length < CODE_BITS_MIN {
            continue;
        }
        let characters = CHARACTERS.get(length - CODE_BITS_MIN)?;
        match characters.get(code) {
            Some(character) => {
                text.push(*character);
                (code, length) = (0, 0);
            }
            None => code -= characters.len(),
        }
    }
    Some(text)
}

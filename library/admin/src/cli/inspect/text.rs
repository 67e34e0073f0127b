//! Writes text as JSON that a terminal displays, and does not interpret.

use std::io::{self, Write};

/// Writes the contents of a JSON string.
pub(super) fn write_escaped(text: &str, out: &mut impl Write) -> io::Result<()> {
    let is_plain = |byte: u8| matches!(byte, b' '..=b'~') && byte != b'"' && byte != b'\\';
    // Without an early exit, this loop is vectorized.
    if text.bytes().fold(true, |all, byte| all & is_plain(byte)) {
        return out.write_all(text.as_bytes());
    }
    let mut start = 0;
    for (at, found) in text.char_indices().filter(|(_, found)| needs_escape(*found)) {
        out.write_all(&text.as_bytes()[start..at])?;
        start = at + found.len_utf8();
        match found {
            '"' | '\\' | '\n' | '\t' => write!(out, "{}", found.escape_default())?,
            _ => write!(out, "\\u{:04x}", u32::from(found))?,
        }
    }
    out.write_all(&text.as_bytes()[start..])
}

/// JSON itself allows DEL, the C1 controls, and the characters that are invisible or reorder text.
fn needs_escape(character: char) -> bool {
    character.is_control()
        || matches!(character, '"' | '\\' | '\u{61c}' | '\u{feff}')
        || matches!(character, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}')
}

/// Writes JSON that `serde_json` has produced, whose strings need further escapes.
pub(super) fn write_json(json: &str, out: &mut impl Write) -> io::Result<()> {
    for part in json.split_inclusive(['"', '\\']) {
        let text = part.trim_end_matches(['"', '\\']);
        write_escaped(text, out)?;
        out.write_all(&part.as_bytes()[text.len()..])?;
    }
    Ok(())
}

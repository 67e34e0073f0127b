//! Text as editors save it.

/// Returns the name and the bytes of each form in which editors on Windows save `text`.
pub fn saved_forms(text: &str) -> Vec<(&'static str, Vec<u8>)> {
    let crlf = text.replace('\n', "\r\n");
    let marked = format!("\u{feff}{crlf}");
    vec![
        ("UTF-8", text.into()),
        ("CRLF", crlf.clone().into()),
        ("no final newline", crlf.trim_end().into()),
        ("UTF-8 with a BOM", marked.clone().into()),
        ("UTF-16LE", marked.encode_utf16().flat_map(u16::to_le_bytes).collect()),
        ("UTF-16BE", marked.encode_utf16().flat_map(u16::to_be_bytes).collect()),
    ]
}

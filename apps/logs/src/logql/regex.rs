//! Translates regular expressions from Go's syntax, which Loki uses, to that of the `regex` crate.

use std::sync::LazyLock;

use ::regex::{Regex, escape};

/// The tokens that Go reads as a whole: quoted text, escapes with braces, other escapes, named
/// classes, repetitions, and any other character.
static TOKEN: LazyLock<Regex> = LazyLock::new(|| {
    let tokens =
        r"(?s)^(?:\\Q.*?(?:\\E|$)|\\[pPx]\{[^}]*\}|\\.|\[:\^?[a-z]+:\]|\{[0-9]+(?:,[0-9]*)?\}|.)";
    Regex::new(tokens).expect("regex should be valid")
});

/// Returns an expression that matches what `go` matches in Go, if the crate accepts it.
pub fn translate(mut go: &str) -> String {
    let mut out = String::new();
    let mut is_in_class = false;
    while let Some(token) = TOKEN.find(go).map(|found| found.as_str()) {
        go = &go[token.len()..];
        match (token, is_in_class) {
            // Go's shorthand classes and word boundaries are ASCII-only.
            (r"\d", _) => out.push_str("[0-9]"),
            (r"\D", _) => out.push_str("[^0-9]"),
            (r"\w", _) => out.push_str("[0-9A-Za-z_]"),
            (r"\W", _) => out.push_str("[^0-9A-Za-z_]"),
            (r"\s", _) => out.push_str(r"[\t\n\f\r ]"),
            (r"\S", _) => out.push_str(r"[^\t\n\f\r ]"),
            (r"\b", false) => out.push_str(r"(?-u:\b)"),
            (r"\B", false) => out.push_str(r"(?-u:\B)"),
            // The crate has word boundaries, nested classes and set operations with this syntax.
            (r"\<" | r"\>", _) => out.push_str(&token[1..]),
            ("{", _) | ("[" | "&" | "~", true) => out.push_str(&escape(token)),
            ("-", true) if go.starts_with('-') || out.ends_with('-') => out.push_str(r"\-"),
            ("[", false) => {
                // A bracket at the start of a class is a literal.
                let start = ["^]", "]", "^", ""]
                    .into_iter()
                    .find(|prefix| go.starts_with(prefix));
                let start = start.unwrap_or_default();
                out.push_str(&format!("[{}", start.replace(']', r"\]")));
                go = &go[start.len()..];
                is_in_class = true;
            }
            ("]", true) => {
                out.push(']');
                is_in_class = false;
            }
            _ => match token.strip_prefix(r"\Q") {
                Some(text) => out.push_str(&escape(text.strip_suffix(r"\E").unwrap_or(text))),
                None => out.push_str(token),
            },
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expressions_match_as_in_go() {
        for (go, text, is_match) in [
            (r"\<b\>", "a b c", false),
            (r"\<b\>", "<b>", true),
            (r#"{"id""#, r#"{"id":1}"#, true),
            (r"^a{2}\p{Greek}$", "aaλ", true),
            (r"\d", "٣", false),
            (r"^[\w.]+$", "é", false),
            (r"\bé", " é", false),
            (r"^[[a]+]$", "[a]", true),
            (r"^[a&&b]$", "&", true),
            (r"^[^]a][[:digit:]-]$", "b-", true),
            (r"^\Qa.*\E+$", "a.**", true),
        ] {
            let regex = Regex::new(&translate(go)).expect(go);
            assert_eq!(regex.is_match(text), is_match, "{go}");
        }
    }
}

//! Prints a state as one `path = value` per line, so that `sort` and `diff` can compare two states.

use std::io::{self, BufRead, Write};

use super::message_pack::{Place, Reader, Token, invalid};

/// The nesting that a state has at most.
const DEPTH_MAX: usize = 4096;

/// An array or a map whose values are being printed.
struct Open {
    is_map: bool,
    count: u64,
    printed: u64,
    path_bytes: usize,
}

pub(super) fn print(index: u64, state: impl BufRead, out: &mut impl Write) -> io::Result<()> {
    writeln!(out, "index = {index}")?;
    let mut reader = Reader::new(state);
    let (mut path, mut open) = (b"state".to_vec(), Vec::new());
    while open.len() <= DEPTH_MAX {
        match reader.token()? {
            token @ (Token::Array(count @ 1..) | Token::Map(count @ 1..)) => {
                let is_map = matches!(token, Token::Map(_));
                open.push(Open { is_map, count, printed: 0, path_bytes: path.len() });
            }
            leaf => {
                out.write_all(&path)?;
                out.write_all(b" = ")?;
                reader.write(leaf, Place::default(), out)?;
                out.write_all(b"\n")?;
            }
        }
        while open.pop_if(|last| last.printed == last.count).is_some() {}
        let Some(parent) = open.last_mut() else { return reader.finish() };
        parent.set_next_path(&mut reader, &mut path)?;
    }
    Err(invalid())
}

impl Open {
    /// Sets the path of the next value, which ends in `.name`, `[7]` or `["any key"]`.
    fn set_next_path(
        &mut self,
        reader: &mut Reader<impl BufRead>,
        path: &mut Vec<u8>,
    ) -> io::Result<()> {
        path.truncate(self.path_bytes);
        path.push(b'[');
        let key = if self.is_map { reader.token()? } else { Token::Unsigned(self.printed) };
        reader.write(key, Place::KEY, path)?;
        self.printed += 1;
        match &path[self.path_bytes..] {
            [b'[', b'"', name @ .., b'"'] if matches!(key, Token::Text(_)) && is_name(name) => {
                path.pop();
                path.remove(self.path_bytes);
                path[self.path_bytes] = b'.';
            }
            _ => path.push(b']'),
        }
        Ok(())
    }
}

fn is_name(text: &[u8]) -> bool {
    text.first().is_some_and(|first| !first.is_ascii_digit())
        && text.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_')
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use littleraft::raw::Encoding;
    use serde_json::json;

    use super::*;

    fn lines(state: &[u8]) -> io::Result<String> {
        let mut out = Vec::new();
        print(7, state, &mut out).map(|()| String::from_utf8(out).unwrap())
    }

    #[test]
    fn each_value_has_its_path() {
        let fields = json!({"a = b\n": {}, "7": [], "list": [1, {"name": "x"}]});
        let state = (fields, BTreeMap::from([((1, 2), true)]));
        let expected = r#"index = 7
state[0]["7"] = []
state[0]["a = b\n"] = {}
state[0].list[0] = 1
state[0].list[1].name = "x"
state[1][[1,2]] = true
"#;
        let printed = lines(&Encoding::MESSAGE_PACK.encode(&state).unwrap()).unwrap();
        let sorted = |text: &str| text.lines().map(String::from).collect::<BTreeSet<_>>();
        assert_eq!(sorted(&printed), sorted(expected));
    }

    #[test]
    fn deepest_state_is_printed() {
        let nested = |depth| [vec![0x91; depth], vec![1]].concat();
        assert!(lines(&nested(DEPTH_MAX)).unwrap().ends_with("[0][0] = 1\n"));
        assert!(lines(&nested(DEPTH_MAX + 1)).is_err());
    }
}

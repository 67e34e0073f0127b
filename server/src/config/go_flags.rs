//! Go-style flag parsing, as in etcd: one dash is equivalent to two, an empty value is treated as
//! unset, and the last value wins.

use std::ffi::OsString;

use clap::Command;

/// Rewrites the arguments of `serve` for clap.
pub fn for_clap(serve: &Command, args: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut args = args.into_iter().map(with_two_dashes).peekable();
    let mut rewritten = Vec::new();
    while let Some(arg) = args.next() {
        let text = arg.to_string_lossy();
        let (flag, value) = match text.split_once('=') {
            Some((flag, value)) => (flag, Some(value)),
            None => (&text[..], None),
        };
        let has_value = takes_value(serve, flag);
        if has_value && value == Some("") {
            continue;
        }
        if has_value && value.is_none() && args.next_if(|next| next.is_empty()).is_some() {
            continue;
        }
        rewritten.push(arg);
    }
    rewritten
}

fn with_two_dashes(arg: OsString) -> OsString {
    match arg.as_encoded_bytes() {
        // A single letter is a short flag.
        [b'-', letter, _, ..] if letter.is_ascii_alphabetic() => {
            let mut long = OsString::from("-");
            long.push(arg);
            long
        }
        _ => arg,
    }
}

fn takes_value(serve: &Command, flag: &str) -> bool {
    let named = flag.strip_prefix("--");
    let mut all = serve.get_arguments();
    let known = all.find(|arg| named.is_some() && arg.get_long() == named);
    known.is_some_and(|arg| arg.get_action().takes_values())
}

#[cfg(test)]
mod tests {
    use clap::Args;

    use super::*;
    use crate::config::ServeArgs;

    #[test]
    fn flags_are_parsed_as_in_go() {
        let serve = ServeArgs::augment_args(Command::new("serve"));
        let rewritten = |line: &[&str]| for_clap(&serve, line.iter().map(Into::into));
        let cases: &[(&[&str], &[&str])] = &[
            (&["-name", "x"], &["--name", "x"]),
            (&["-name=x"], &["--name=x"]),
            (&["--name=", "--witness"], &["--witness"]),
            (&["-name", "", "--witness"], &["--witness"]),
            (&["--witness", ""], &["--witness", ""]),
            (&["--initial-cluster", "a="], &["--initial-cluster", "a="]),
            (&["--initial-cluster=a="], &["--initial-cluster=a="]),
            (&["--quota-backend-bytes", "-1"], &["--quota-backend-bytes", "-1"]),
            (&["-h"], &["-h"]),
            // An unknown flag is kept so that clap can suggest the intended flag.
            (&["-nmae="], &["--nmae="]),
        ];
        for (input, expected) in cases {
            assert_eq!(rewritten(input), *expected, "{input:?}");
        }
    }
}

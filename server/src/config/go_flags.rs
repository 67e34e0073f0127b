//! Go-style flag parsing, as in etcd: one dash is equivalent to two, an empty value is treated as
//! unset, the last value wins, and a boolean has several spellings.

use std::any::TypeId;
use std::ffi::OsString;

use clap::builder::BoolishValueParser;
use clap::{Arg, ArgAction, Command};

/// Gives a boolean flag an optional value after an equals sign. It accepts the spellings of Go,
/// such as `True` and `0`, and those of YAML 1.1, such as `yes` and `off`.
pub(super) fn with_go_boolean(arg: Arg) -> Arg {
    if arg.get_value_parser().type_id() != TypeId::of::<bool>() {
        return arg;
    }
    arg.action(ArgAction::Set)
        .value_parser(BoolishValueParser::new())
        .num_args(0..=1)
        .require_equals(true)
        .default_missing_value("true")
}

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
        let is_empty = match (find(serve, flag), value) {
            (None, _) => false,
            (Some(_), Some(value)) => value.is_empty(),
            // The argument after a boolean flag is not its value.
            (Some(known), None) if known.is_require_equals_set() => false,
            (Some(_), None) => args.next_if(|next| next.is_empty()).is_some(),
        };
        if !is_empty {
            rewritten.push(arg);
        }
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

/// Returns the flag with this name, if it takes a value.
fn find<'a>(serve: &'a Command, flag: &str) -> Option<&'a Arg> {
    let name = flag.strip_prefix("--")?;
    let mut all = serve.get_arguments();
    all.find(|arg| arg.get_long() == Some(name) && arg.get_action().takes_values())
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
            (&["--client-cert-auth", ""], &["--client-cert-auth", ""]),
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

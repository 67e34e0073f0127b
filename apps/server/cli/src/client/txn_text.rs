//! Parser for etcdctl's transaction format:
//!
//! ```text
//! mod("key") > "0"
//! value("other") = "x"
//!
//! put key "new value"
//! get other
//!
//! get key
//! ```

use bytes::Bytes;
use clap::{Parser, Subcommand};
use littleraft_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use littleraft_api::etcdserverpb::request_op::Request;

use super::args::{DelArgs, GetArgs, PutArgs};
use super::{ClientError, Compare, RequestOp, TxnRequest};

const UNFINISHED: &str = "txn: unexpected end of input; expected comparisons, success requests and failure \
     requests, each followed by a blank line";

#[derive(Parser)]
#[command(no_binary_name = true)]
struct Line {
    #[command(subcommand)]
    operation: Operation,
}

#[derive(Subcommand)]
enum Operation {
    Put(PutArgs),
    Get(GetArgs),
    Del(DelArgs),
}

/// Parses a transaction: comparisons, success requests and failure requests, each followed by a
/// blank line.
///
/// # Errors
/// Returns an error if a line is invalid. A missing blank line is also an error, because it may
/// indicate that the input was truncated.
pub fn parse(text: &str) -> Result<TxnRequest, ClientError> {
    let mut lines = text.lines().map(str::trim);
    let mut part = || {
        let mut part = Vec::new();
        loop {
            match lines.next() {
                Some("") => return Ok(part),
                Some(line) => part.push(line),
                None => return Err(ClientError::Usage(UNFINISHED.into())),
            }
        }
    };
    let (compares, success, failure) = (part()?, part()?, part()?);
    let operations = |lines: Vec<&str>| {
        lines
            .into_iter()
            .map(operation)
            .collect::<Result<Vec<_>, _>>()
    };
    Ok(TxnRequest {
        compare: compares
            .into_iter()
            .map(compare)
            .collect::<Result<_, _>>()?,
        success: operations(success)?,
        failure: operations(failure)?,
    })
}

fn bad(line: &str, reason: &str) -> ClientError {
    ClientError::Usage(format!("txn: {line:?}: {reason}"))
}

fn operation(line: &str) -> Result<RequestOp, ClientError> {
    let words = words(line).ok_or_else(|| bad(line, "missing closing quote"))?;
    let parsed =
        Line::try_parse_from(words).map_err(|error| bad(line, &error.render().to_string()))?;
    let request = match parsed.operation {
        Operation::Put(args) => Request::RequestPut(args.request(false)?),
        Operation::Get(args) => Request::RequestRange(args.request()?),
        Operation::Del(args) => Request::RequestDeleteRange(args.request()?),
    };
    Ok(RequestOp {
        request: Some(request),
    })
}

/// Splits a line at whitespace outside quotes.
pub(super) fn words(line: &str) -> Option<Vec<String>> {
    let mut words = Vec::new();
    let mut rest = line.trim_start();
    while !rest.is_empty() {
        let mut word = String::new();
        if rest.starts_with('"') {
            (word, rest) = quoted(rest)?;
        } else if let Some(inner) = rest.strip_prefix('\'') {
            let (text, after) = inner.split_once('\'')?;
            word.push_str(text);
            rest = after;
        } else {
            let end = rest.find(char::is_whitespace).unwrap_or(rest.len());
            word.push_str(&rest[..end]);
            rest = &rest[end..];
        }
        words.push(word);
        rest = rest.trim_start();
    }
    Some(words)
}

/// Parses a double-quoted string that may contain Go's common escape sequences. Returns the string
/// and the rest of the line.
fn quoted(text: &str) -> Option<(String, &str)> {
    let inner = text.strip_prefix('"')?;
    let mut out = String::new();
    let mut chars = inner.char_indices();
    while let Some((at, c)) = chars.next() {
        match c {
            '"' => return Some((out, &inner[at + 1..])),
            '\\' => out.push(match chars.next()?.1 {
                'n' => '\n',
                't' => '\t',
                'r' => '\r',
                '0' => '\0',
                other => other,
            }),
            c => out.push(c),
        }
    }
    None
}

fn compare(line: &str) -> Result<Compare, ClientError> {
    let form = "expected a comparison such as mod(\"key\") > \"0\"";
    let (target, rest) = line.split_once('(').ok_or_else(|| bad(line, form))?;
    let (key, rest) = quoted(rest.trim_start()).ok_or_else(|| bad(line, form))?;
    let rest = rest
        .trim_start()
        .strip_prefix(')')
        .ok_or_else(|| bad(line, form))?;
    let (operator, rest) = rest
        .trim_start()
        .split_at_checked(1)
        .ok_or_else(|| bad(line, form))?;
    let (result, rest) = match operator {
        "=" => (CompareResult::Equal, rest),
        ">" => (CompareResult::Greater, rest),
        "<" => (CompareResult::Less, rest),
        "!" if rest.starts_with('=') => (CompareResult::NotEqual, &rest[1..]),
        _ => return Err(bad(line, "expected one of the operators =, !=, > or <")),
    };
    let rest = rest.trim();
    let value = match quoted(rest) {
        Some((value, "")) => value,
        _ if !rest.starts_with('"') => rest.to_owned(),
        _ => return Err(bad(line, form)),
    };
    let number = || {
        value
            .parse::<i64>()
            .map_err(|_| bad(line, "expected an integer on the right-hand side"))
    };
    let (target, union) = match target.trim() {
        "ver" | "version" => (CompareTarget::Version, TargetUnion::Version(number()?)),
        "c" | "create" => (
            CompareTarget::Create,
            TargetUnion::CreateRevision(number()?),
        ),
        "m" | "mod" => (CompareTarget::Mod, TargetUnion::ModRevision(number()?)),
        "val" | "value" => (CompareTarget::Value, TargetUnion::Value(Bytes::from(value))),
        "lease" => (CompareTarget::Lease, TargetUnion::Lease(number()?)),
        _ => return Err(bad(line, "expected version, create, mod, value or lease")),
    };
    Ok(Compare {
        result: result.into(),
        target: target.into(),
        key: key.into(),
        target_union: Some(union),
        ..Compare::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_all_three_sections() {
        let text = "mod(\"key 1\") > \"0\"\nval(\"b\")!=\"x\"\n\nput key1 \"over \\\"written\\\"\"\nget k --prefix\n\ndel k\n\n";
        let txn = parse(text).unwrap();
        assert_eq!(txn.compare.len(), 2);
        assert_eq!(txn.compare[0].key, "key 1");
        assert_eq!(
            txn.compare[0].target_union,
            Some(TargetUnion::ModRevision(0))
        );
        assert_eq!(txn.compare[1].result, CompareResult::NotEqual as i32);
        let Some(Request::RequestPut(put)) = &txn.success[0].request else {
            panic!("{txn:?}");
        };
        assert_eq!(put.value, "over \"written\"");
        assert_eq!((txn.success.len(), txn.failure.len()), (2, 1));
        assert_eq!(parse("\n\n\n").unwrap(), TxnRequest::default());
    }

    #[test]
    fn invalid_input_is_reported() {
        let cases = [
            "mod(key) > 0\n\n\n\n",
            "mod(\"key\") ~ 0\n\n\n\n",
            "size(\"key\") = 0\n\n\n\n",
            "mod(\"key\") = x\n\n\n\n",
            "\nput a\n\n\n",
            "\nfly\n\n\n",
            "\nput \"a\n\n\n",
            "\nput a b\n",
            "\nput a b\n\n",
        ];
        for text in cases {
            let error = parse(text).unwrap_err().to_string();
            assert!(
                error.starts_with("txn: ") || error.starts_with("put a"),
                "{text:?}: {error}"
            );
        }
    }
}

//! Parses histories from text. For example, `a 0 9 swap 1 2 = 1` is a swap by client `a` that was
//! invoked at time 0 and completed at time 9.

use littleraft_history::{Call, Content, Operation};

pub fn parse(rows: &[&str]) -> Vec<Operation> {
    rows.iter().map(|row| operation(row)).collect()
}

fn operation(row: &str) -> Operation {
    let (request, found) = match row.split_once(" = ") {
        Some((request, found)) => (request, Some(content(found))),
        None => (row, None),
    };
    let words: Vec<&str> = request.split(' ').collect();
    let call = match words[3..] {
        ["get"] => Call::Get,
        ["put", value] => Call::Put { value: number(value) },
        ["swap", expected, value] => {
            Call::CompareAndSwap { expected: content(expected), value: number(value) }
        }
        _ => panic!("invalid operation: {row}"),
    };
    Operation {
        client: u64::from_str_radix(words[0], 16).expect("client id should be hexadecimal"),
        key: "k".into(),
        call,
        invoked_at: number(words[1]),
        completed_at: (words[2] != "?").then(|| number(words[2])),
        found,
    }
}

fn content(word: &str) -> Content {
    Content((word != "-").then(|| number(word)))
}

fn number(word: &str) -> u64 {
    word.parse().expect("value should be a number")
}

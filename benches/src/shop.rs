//! A state machine with typed commands, like that of an application.

use std::hint::black_box;

use littleraft::{Context, StateMachine};
use serde::{Deserialize, Serialize};

/// A command of the [`Shop`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Command {
    /// Bytes that serde passes one by one.
    Numbers(Vec<u8>),
    /// Bytes that serde passes as a whole.
    Bytes(#[serde(with = "serde_bytes")] Vec<u8>),
    /// A struct with strings and a list.
    Order(Order),
}

/// An order of several articles.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Order {
    id: u64,
    customer: String,
    address: String,
    coupon: Option<String>,
    lines: Vec<Line>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Line {
    article: String,
    quantity: u32,
    unit_price_cents: u64,
}

impl Command {
    /// Returns an order, which has 248 bytes with three `lines`.
    pub fn order(lines: u32) -> Self {
        let line =
            |quantity| Line { article: "SKU-0012345".into(), quantity, unit_price_cents: 1999 };
        Self::Order(Order {
            id: 1_000_000,
            customer: "customer@example.com".into(),
            address: "12 Example Street, London".into(),
            coupon: None,
            lines: (1..=lines).map(line).collect(),
        })
    }
}

/// A state machine that decodes and counts its commands.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Shop(u64);

impl StateMachine for Shop {
    type Command = Command;
    type Response = u64;

    fn apply(&mut self, command: Command, _: &Context) -> u64 {
        black_box(command);
        self.0 += 1;
        self.0
    }
}

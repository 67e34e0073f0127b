//! The replicated state machine: a map from keys to values.

use std::collections::BTreeMap;

use littleraft::{Context, StateMachine};
use serde::{Deserialize, Serialize};

/// The state, of which each replica has a copy.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Store {
    pub entries: BTreeMap<String, Entry>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Entry {
    pub value: String,
    /// The number of writes to the key, which reveals a write that was applied twice.
    pub writes: u64,
}

/// The only command.
#[derive(Serialize, Deserialize)]
pub struct Put {
    pub key: String,
    pub value: String,
}

impl StateMachine for Store {
    type Command = Put;
    /// The index of the command in the log.
    type Response = u64;

    fn apply(&mut self, Put { key, value }: Put, context: &Context) -> u64 {
        let entry = self.entries.entry(key).or_default();
        entry.value = value;
        entry.writes += 1;
        context.index
    }
}

//! The state machine of `counter.rs`, shared by the other examples.
use littleraft::{Context, StateMachine};
use serde::{Deserialize, Serialize};

#[derive(Default, PartialEq, Serialize, Deserialize)]
pub struct Counter(pub u64);

impl StateMachine for Counter {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, add: u64, _: &Context) -> u64 {
        self.0 = self.0.saturating_add(add);
        self.0
    }

    fn digest(&self) -> Option<u64> {
        Some(self.0)
    }
}

//! Tests for the state machine checks in `littleraft::testing`.

use std::collections::{BTreeMap, HashMap};
use std::time::Instant;

use littleraft::testing::{self, Violation};
use littleraft::{Context, StateMachine};
use serde::{Deserialize, Serialize};

/// Defines a state machine with these fields and trait items.
macro_rules! state_machine {
    ($name:ident { $($fields:tt)* } $($items:tt)*) => {
        #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
        struct $name { $($fields)* }

        impl StateMachine for $name { $($items)* }
    };
}

fn assert_broken(checked: Result<(), Violation>, requirement: &str, found: &str) {
    let error = checked.expect_err("the check should fail");
    assert!(
        error.requirement.contains(requirement) && error.found.contains(found),
        "{error}"
    );
}

#[test]
fn hash_maps_cause_no_false_alarm() {
    state_machine! {
        Map { values: HashMap<u8, u8> }
        type Command = u8;
        type Response = HashMap<u8, u8>;
        fn apply(&mut self, key: u8, _: &Context) -> Self::Response {
            self.values.insert(key, 1);
            self.values.clone()
        }
    }
    testing::state_machine(Map::default, 0..30).unwrap();
}

#[test]
fn field_missing_from_snapshot_is_detected() {
    state_machine! {
        Forgetful { #[serde(skip)] values: BTreeMap<u8, u8> }
        type Command = u8;
        type Response = Option<u8>;
        fn apply(&mut self, key: u8, _: &Context) -> Option<u8> {
            self.values.insert(key, 1)
        }
    }
    for count in [1, 200] {
        let checked = testing::state_machine(Forgetful::default, 0..count);
        assert_broken(checked, "a snapshot restores", "states differ");
    }
}

#[test]
fn clock_in_state_is_detected() {
    state_machine! {
        Stamps { times: Vec<String> }
        type Command = ();
        type Response = usize;
        fn apply(&mut self, (): (), _: &Context) -> usize {
            self.times.push(format!("{:?}", Instant::now()));
            self.times.len()
        }
    }
    let checked = testing::state_machine(Stamps::default, [(); 200]);
    assert_broken(checked, "the same commands", "states differ");
}

#[test]
fn unencodable_response_is_detected() {
    state_machine! {
        Set { values: BTreeMap<u8, ()> }
        type Command = u8;
        type Response = Option<()>;
        fn apply(&mut self, value: u8, _: &Context) -> Option<()> {
            self.values.insert(value, ())
        }
    }
    assert_broken(
        testing::state_machine(Set::default, [1, 1]),
        "a response",
        "command 1",
    );
}

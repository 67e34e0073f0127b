//! Tests for the state machine checks in `little_raft::testing`.

use std::collections::{BTreeMap, HashMap};
use std::time::Instant;

use little_raft::testing::{self, Violation};
use little_raft::{Context, StateMachine};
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
    testing::upgrade(Map::default, Map::default, 0..30).unwrap();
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

#[derive(Serialize, Deserialize)]
enum OldCommand {
    Put { value: u8 },
}

state_machine! {
    Old { value: u8 }
    type Command = OldCommand;
    type Response = ();
    fn apply(&mut self, OldCommand::Put { value }: OldCommand, _: &Context) {
        self.value = value;
    }
}

#[derive(Clone, Copy, Serialize, Deserialize)]
enum Command {
    Put {
        value: u8,
        #[serde(default)]
        if_absent: bool,
    },
    Clear,
}

const PUT: Command = Command::Put {
    value: 1,
    if_absent: false,
};
const PUT_IF_ABSENT: Command = Command::Put {
    value: 2,
    if_absent: true,
};

/// The next version of [`Old`], which may or may not declare the versions of its new commands.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct New<const DECLARES: bool> {
    value: u8,
}

impl<const DECLARES: bool> StateMachine for New<DECLARES> {
    type Command = Command;
    type Response = ();

    const VERSION: u32 = 1;

    fn min_version(command: &Command) -> u32 {
        let is_old = matches!(
            command,
            Command::Put {
                if_absent: false,
                ..
            }
        );
        u32::from(DECLARES && !is_old)
    }

    fn apply(&mut self, command: Command, _: &Context) {
        match command {
            Command::Put {
                if_absent: true, ..
            } if self.value != 0 => {}
            Command::Put { value, .. } => self.value = value,
            Command::Clear => self.value = 0,
        }
    }
}

#[test]
fn upgrade_with_declared_versions_passes() {
    let commands = [PUT, PUT_IF_ABSENT, Command::Clear, PUT];
    testing::upgrade(Old::default, New::<true>::default, commands).unwrap();
}

#[test]
fn new_field_without_version_is_detected() {
    let checked = testing::upgrade(Old::default, New::<false>::default, [PUT, PUT_IF_ABSENT]);
    assert_broken(checked, "new field", "states differ at command 1");
}

#[test]
fn new_variant_without_version_is_detected() {
    let checked = testing::upgrade(Old::default, New::<false>::default, [Command::Clear]);
    assert_broken(checked, "the old version cannot apply", "Clear");
}

#[test]
fn new_field_without_default_is_detected() {
    #[derive(Serialize, Deserialize)]
    enum Command {
        Put { value: u8, ttl: u32 },
    }
    state_machine! {
        Strict { value: u8 }
        type Command = Command;
        type Response = ();
        fn apply(&mut self, Command::Put { value, .. }: Command, _: &Context) {
            self.value = value;
        }
    }
    let commands = [Command::Put { value: 1, ttl: 0 }];
    let checked = testing::upgrade(Old::default, Strict::default, commands);
    assert_broken(checked, "commands of the old version", "ttl");
}

#[test]
fn state_change_before_upgrade_is_detected() {
    state_machine! {
        Counting { value: u8, #[serde(default)] puts: u32 }
        type Command = OldCommand;
        type Response = ();
        fn apply(&mut self, OldCommand::Put { value }: OldCommand, _: &Context) {
            (self.value, self.puts) = (value, self.puts + 1);
        }
    }
    let checked = testing::upgrade(
        Old::default,
        Counting::default,
        [OldCommand::Put { value: 1 }],
    );
    assert_broken(checked, "behave identically", "puts: 1");
}

#[test]
fn changed_response_is_detected() {
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
    struct Constant<const N: u8>;

    impl<const N: u8> StateMachine for Constant<N> {
        type Command = ();
        type Response = u8;
        fn apply(&mut self, (): (), _: &Context) -> u8 {
            N
        }
    }
    let checked = testing::upgrade(|| Constant::<1>, || Constant::<2>, [()]);
    assert_broken(checked, "behave identically", "responses differ");
}

#[test]
fn upgrade_without_comparable_commands_fails() {
    let checked = testing::upgrade(Old::default, New::<true>::default, [Command::Clear]);
    assert_broken(checked, "at least one command", "nothing");
}

#[test]
fn min_version_above_declared_version_is_detected() {
    state_machine! {
        Unversioned { value: u8 }
        type Command = u8;
        type Response = ();
        fn min_version(value: &u8) -> u32 {
            u32::from(*value)
        }
        fn apply(&mut self, _: u8, _: &Context) {}
    }
    let checked = testing::upgrade(Unversioned::default, Unversioned::default, [0, 1]);
    assert_broken(checked, "`VERSION`", "command 1");
}

#[test]
fn changed_timer_after_last_command_is_detected() {
    use std::time::{Duration, SystemTime};

    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
    struct Alarm<const STEP: u8>(Option<SystemTime>, u8);
    impl<const STEP: u8> StateMachine for Alarm<STEP> {
        type Command = ();
        type Response = ();
        fn apply(&mut self, (): (), context: &Context) {
            self.0 = Some(context.time + Duration::from_secs(60));
        }
        fn next_deadline(&self) -> Option<SystemTime> {
            self.0
        }
        fn on_timer(&mut self, _: &Context) {
            *self = Self(None, self.1 + STEP);
        }
    }
    testing::upgrade(Alarm::<1>::default, Alarm::<1>::default, [()]).unwrap();
    let checked = testing::upgrade(Alarm::<1>::default, Alarm::<2>::default, [()]);
    assert_broken(checked, "`Context::version`", "states differ");
}

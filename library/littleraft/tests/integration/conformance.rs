//! Tests for the state machine checks in `littleraft_testing`.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::{Instant, UNIX_EPOCH};

use indexmap::IndexMap;
use littleraft::raw::{
    Durable, DurableStateMachine, Encoding, LibraryState, LogId, RawStateMachine,
};
use littleraft::{Context, StateMachine};
use littleraft_testing::Violation;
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
    assert!(error.requirement.contains(requirement) && error.found.contains(found), "{error}");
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
    littleraft_testing::state_machine(Map::default, 0..30).unwrap();
}

#[test]
fn order_that_equality_ignores_is_detected() {
    state_machine! {
        Queue { jobs: IndexMap<u8, ()> }
        type Command = HashMap<u8, ()>;
        type Response = ();
        fn apply(&mut self, jobs: Self::Command, _: &Context) {
            self.jobs.extend(jobs);
        }
    }
    let jobs = (0..30).map(|job| (job, ())).collect();
    let checked = littleraft_testing::state_machine(Queue::default, [jobs]);
    assert_broken(checked, "the same commands", "digests differ at command 0");
}

#[test]
fn free_list_that_a_restore_reorders_is_detected() {
    /// Like a slab, it reuses the last freed slot, but the lowest one after a restore.
    #[derive(Debug, Default, Serialize, Deserialize)]
    struct Arena {
        used: BTreeSet<usize>,
        #[serde(skip)]
        freed: Vec<usize>,
    }

    impl PartialEq for Arena {
        fn eq(&self, other: &Self) -> bool {
            self.used.len() == other.used.len()
        }
    }

    impl StateMachine for Arena {
        type Command = Option<usize>;
        type Response = ();

        fn apply(&mut self, removed: Option<usize>, _: &Context) {
            if let Some(slot) = removed {
                self.used.remove(&slot);
                self.freed.push(slot);
            } else {
                let lowest = (0..).find(|slot| !self.used.contains(slot));
                self.used.extend(self.freed.pop().or(lowest));
            }
        }
    }

    let commands = [None; 5].into_iter().chain([Some(0), Some(3), Some(1), None]);
    let checked = littleraft_testing::state_machine(Arena::default, commands);
    assert_broken(checked, "snapshot restores", "digests differ at command 8");
}

#[test]
fn overwritten_time_in_whole_seconds_is_detected() {
    state_machine! {
        Stamped { seconds: Option<u64> }
        type Command = bool;
        type Response = ();
        fn apply(&mut self, is_stamped: bool, _: &Context) {
            self.seconds = is_stamped.then(|| UNIX_EPOCH.elapsed().unwrap().as_secs());
        }
    }
    // The requirement depends on whether a second ends during the first pass.
    let checked = littleraft_testing::state_machine(Stamped::default, [true, false]);
    assert_broken(checked, "", "states differ at command 0");
}

#[test]
fn type_that_can_never_be_saved_is_named() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Event {
        #[serde(skip_deserializing)]
        cached: u8,
    }

    state_machine! {
        History { events: Vec<Event> }
        type Command = ();
        type Response = ();
        fn apply(&mut self, (): (), _: &Context) {
            self.events.push(Event { cached: 0 });
        }
    }
    let checked = littleraft_testing::state_machine(History::default, [()]);
    assert_broken(checked, "snapshot restores", "unknown field `cached` (at `events`)");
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
        let checked = littleraft_testing::state_machine(Forgetful::default, 0..count);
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
    let checked = littleraft_testing::state_machine(Stamps::default, [(); 200]);
    assert_broken(checked, "the same commands", "states differ");
}

#[test]
fn unencodable_response_is_detected() {
    state_machine! {
        Set { values: BTreeMap<u8, ()> }
        type Command = u8;
        type Response = Option<std::time::SystemTime>;
        fn apply(&mut self, value: u8, _: &Context) -> Self::Response {
            // Serde cannot encode a time before 1970.
            self.values.insert(value, ()).map(|()| UNIX_EPOCH - std::time::Duration::from_secs(1))
        }
    }
    assert_broken(
        littleraft_testing::state_machine(Set::default, [1, 1]),
        "a response",
        "command 1",
    );
}

/// The behavior of a [`Store`].
#[derive(Clone, Copy, Debug, PartialEq)]
enum Design {
    StoresInCommit,
    StoresInApply,
    /// Stores in `apply`, but does not implement `applied_index`.
    Undeclared,
    /// Considers itself empty until a position has been committed.
    EmptyUntilCommit,
    NeverEmpty,
}

/// A counter in a file.
#[derive(Debug)]
struct Store {
    file: PathBuf,
    design: Design,
    record: Record,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Record {
    total: u64,
    applied: u64,
    /// The index, the term and the library's state.
    committed: (u64, u64, Vec<u8>),
}

impl Store {
    fn open(dir: &Path, design: Design) -> io::Result<Self> {
        let file = dir.join("record");
        let record = match fs::read(&file) {
            Ok(bytes) => serde_json::from_slice(&bytes)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Record::default(),
            Err(error) => return Err(error),
        };
        Ok(Self { file, design, record })
    }

    fn save(&self) -> io::Result<()> {
        fs::write(&self.file, serde_json::to_vec(&self.record)?)
    }
}

impl PartialEq for Store {
    fn eq(&self, other: &Self) -> bool {
        self.record.total == other.record.total
    }
}

impl RawStateMachine for Store {
    type Kind = Durable;
    type Command = u64;
    type Response = u64;
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<u64> = Encoding::MESSAGE_PACK;

    fn apply(&mut self, add: u64, context: &Context) -> io::Result<u64> {
        self.record.total += add;
        self.record.applied = context.index;
        if matches!(self.design, Design::StoresInApply | Design::Undeclared) {
            self.save()?;
        }
        Ok(self.record.total)
    }

    fn snapshot(&self) -> io::Result<Vec<u8>> {
        Ok(serde_json::to_vec(&self.record.total)?)
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.record.total = serde_json::from_reader(snapshot)?;
        self.record.applied = 0;
        Ok(())
    }
}

impl DurableStateMachine for Store {
    fn commit(&mut self, position: LogId, library: &LibraryState) -> io::Result<()> {
        self.record.committed = (position.index, position.term, library.0.to_vec());
        self.save()
    }

    fn last_persisted(&self) -> Option<(LogId, LibraryState)> {
        let (index, term, library) = self.record.committed.clone();
        Some((LogId::new(index, term), LibraryState(library.into())))
    }

    fn is_empty(&self) -> io::Result<bool> {
        Ok(match self.design {
            Design::EmptyUntilCommit => self.record.committed.0 == 0,
            Design::NeverEmpty => false,
            _ => self.record.total == 0,
        })
    }

    fn applied_index(&self) -> Option<u64> {
        (self.design == Design::StoresInApply).then_some(self.record.applied)
    }
}

fn check_store(design: Design) -> Result<(), Violation> {
    let dir = tempfile::tempdir().unwrap();
    littleraft_testing::durable_state_machine(dir.path(), |dir| Store::open(dir, design), [0, 1, 2])
}

#[test]
fn store_may_commit_in_apply_only_with_an_applied_index() {
    check_store(Design::StoresInCommit).unwrap();
    check_store(Design::StoresInApply).unwrap();
    let checked = check_store(Design::Undeclared);
    assert_broken(checked, "`applied_index`", "states differ at command 1");
}

#[test]
fn wrong_is_empty_is_detected() {
    let checked = check_store(Design::EmptyUntilCommit);
    assert_broken(checked, "`is_empty`", "true for the state after command 1");
    let checked = check_store(Design::NeverEmpty);
    assert_broken(checked, "`is_empty`", "false for a new store");
}

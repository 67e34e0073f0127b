//! Ordinary state machines whose callbacks share data, fail or panic.

use std::collections::HashMap;
use std::io::{self, Read};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use littleraft::error::{ProposeError, ReadError};
use littleraft::internal::{FatalCause, ReplicatedState, Sessions};
use littleraft::raw::{self, Bytes, Encoding, LibraryState, LogId, Snapshot};
use littleraft::request::ProposeOptions;
use littleraft::{Builder, Context, Replica, StateMachine};
use littleraft_core::{Entry, EntryKind, SnapshotMeta};
use serde::{Deserialize, Serialize};

use crate::common::hosts::Hosts;
use crate::common::{short_timing, stop, stop_failure, time, until_some, wait};

#[derive(Default, Serialize, Deserialize)]
struct App {
    total: Arc<Mutex<u64>>,
    /// The time of a timer, and whether it panics.
    timer: Option<(SystemTime, bool)>,
    /// Serde cannot encode a time before 1970.
    date: Option<SystemTime>,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Add(u64),
    AddAll(HashMap<u64, u64>),
    SetTimer { panics: bool },
    BreakSnapshots(bool),
}

impl StateMachine for App {
    type Command = Command;
    type Response = u64;

    fn apply(&mut self, command: Command, context: &Context) -> u64 {
        let mut total = self.total.lock().unwrap();
        match command {
            Command::Add(amount) => *total += amount,
            Command::AddAll(amounts) => *total += amounts.values().sum::<u64>(),
            Command::SetTimer { panics } => self.timer = Some((context.time, panics)),
            Command::BreakSnapshots(breaks) => {
                self.date = breaks.then(|| SystemTime::UNIX_EPOCH - Duration::from_secs(1))
            }
        }
        *total
    }

    fn next_deadline(&self) -> Option<SystemTime> {
        self.timer.map(|(at, _)| at)
    }

    fn on_timer(&mut self, _: &Context) {
        assert!(matches!(self.timer.take(), Some((_, false))), "injected panic");
    }

    fn digest(&self) -> Option<u64> {
        panic!("injected panic")
    }
}

fn builder(hosts: &Hosts) -> Builder<App> {
    hosts.initial(1, 1).timing(short_timing())
}

fn start(hosts: &Hosts) -> Replica<App> {
    builder(hosts).start(App::default).unwrap()
}

#[test]
fn snapshot_excludes_later_changes_of_shared_data() {
    let mut app = App::default();
    let mut snapshot = raw::RawStateMachine::snapshot(&app).unwrap();
    *app.total.lock().unwrap() += 1;
    let mut bytes = Vec::new();
    snapshot.write_to(&mut bytes).unwrap();
    raw::RawStateMachine::restore(&mut app, &mut &bytes[..]).unwrap();
    assert_eq!(*app.total.lock().unwrap(), 0);
}

#[test]
fn panic_in_a_read_only_callback_fails_only_its_request() {
    let hosts = Hosts::new();
    let replica = builder(&hosts).start(App::default).unwrap();
    assert_eq!(wait(replica.read(|_| panic!("injected panic"))), Err::<(), _>(ReadError::Panicked));

    let applied = replica.status().applied;
    let condition = replica.status_when(move |status| {
        assert!(status.applied <= applied, "injected panic");
        false
    });
    // The learner also causes a comparison, in which `digest` panics.
    let _learner = hosts.track(hosts.joining(2, 1).start(App::default).unwrap());
    assert!(matches!(stop_failure(&wait(condition)), FatalCause::Panic(_)));
    time::sleep(Duration::from_secs(5));
    assert_eq!(replica.status().stopped, None);
    assert_eq!(wait(replica.read(|_| ())), Ok(()));
    assert_eq!(wait(replica.stop()), Ok(()));
}

#[test]
fn panic_in_a_timer_names_its_entry() {
    let hosts = Hosts::new();
    let replica = start(&hosts);
    let set = replica.propose_with(Command::SetTimer { panics: true }, ProposeOptions::new());
    let set = wait(set).unwrap();
    let reason = until_some("the replica stops", || replica.status().stopped);
    assert!(
        matches!(reason.fatal_cause(), Some(FatalCause::Command { index, .. }) if *index > set.index),
        "{reason}"
    );
    stop([replica]);

    let replica = start(&hosts);
    let repeated = until_some("the replica stops again", || replica.status().stopped);
    assert_eq!(repeated, reason);
}

#[test]
fn failing_snapshots_appear_in_the_status() {
    let hosts = Hosts::new();
    let replica = start(&hosts);
    for breaks in [true, false] {
        wait(replica.propose(Command::BreakSnapshots(breaks))).unwrap();
        assert_eq!(wait(replica.take_snapshot()).is_err(), breaks);
        wait(replica.status_when(move |status| status.snapshot_error.is_some() == breaks)).unwrap();
    }
}

#[test]
fn retry_with_another_encoding_is_reported_as_applied() {
    let hosts = Hosts::new();
    let replica = start(&hosts);
    let options = ProposeOptions::new()
        .request_id(wait(replica.register_session()).unwrap().next_request_id());
    let command = || Command::AddAll((0..100).map(|key| (key, 1)).collect());
    wait(replica.propose_with(command(), options)).unwrap();
    let error = wait(replica.propose_with(command(), options)).unwrap_err();
    assert!(matches!(error, ProposeError::SequenceReused { number: 1, .. }), "{error}");
    assert!(error.to_string().contains("already applied"), "{error}");
}

/// A store whose reads see only committed transactions, like redb. Its timer is always due after
/// the first command.
#[derive(Default)]
struct Store {
    written: u64,
    committed: u64,
    has_woken: bool,
}

impl raw::RawStateMachine for Store {
    type Kind = raw::Durable;
    type Command = Bytes;
    type Response = ();
    type Snapshot = Vec<u8>;
    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;

    fn apply(&mut self, _: Bytes, _: &Context) -> io::Result<()> {
        self.written += 1;
        Ok(())
    }

    fn snapshot(&self) -> io::Result<Vec<u8>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn restore(&mut self, _: &mut dyn Read) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn digest(&self) -> Option<u64> {
        Some(self.committed)
    }

    fn next_deadline(&self) -> Option<SystemTime> {
        (self.committed > 0).then_some(SystemTime::UNIX_EPOCH)
    }

    fn on_timer(&mut self, _: &Context) {
        self.has_woken = true;
    }
}

impl raw::DurableStateMachine for Store {
    fn commit(&mut self, _: LogId, _: &LibraryState) -> io::Result<()> {
        self.committed = self.written;
        Ok(())
    }

    fn is_empty(&self) -> io::Result<bool> {
        Ok(true)
    }

    fn last_persisted(&self) -> Option<(LogId, LibraryState)> {
        None
    }
}

#[test]
fn digests_and_timers_see_committed_state() {
    let mut state =
        ReplicatedState::new(Store::default(), SnapshotMeta::default(), Sessions::default(), 1);
    let batch = [EntryKind::Command, EntryKind::Wake, EntryKind::Command, EntryKind::Digest];
    for (index, kind) in (1..).zip(batch) {
        let payload = Bytes::new();
        let entry = Entry {
            position: LogId::new(index, 1),
            proposal: 0,
            kind,
            time: 0,
            checksum: crc32c::crc32c(&payload),
            payload,
        };
        state.apply(&entry).unwrap();
    }
    assert!(state.machine.has_woken);
    assert_eq!(state.digest(), Some(2));
}

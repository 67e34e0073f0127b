//! Tests for format compatibility. The current version must be able to read the data directories
//! and every kind of message that earlier versions wrote.
//!
//! A change that fails these tests would lose the data of existing clusters, or prevent replicas of
//! different versions from communicating. `testing/fixtures/README.md` describes the fixtures.

use std::collections::HashSet;
use std::fs;
use std::io::{self, Read};
use std::path::Path;
use std::time::Duration;

use littleraft::config::Timing;
use littleraft::membership::{MemberChange, ReplicaId, Role};
use littleraft::raw::{Bytes, Encoding, InMemory, RawStateMachine};
use littleraft::request::ProposeOptions;
use littleraft::transport::MemoryCluster;
use littleraft::{Builder, Context};
use littleraft_core::message::Body;
use littleraft_core::{Codec, Message};
use littleraft_test_support::Watchdog;
use littleraft_test_support::fixtures::{
    from_hex, pack_files, release_texts, to_hex, unpack_files,
};
use tempfile::TempDir;

use crate::common::{request_id, response, stop, test_builder, test_config, until, wait};

/// The state machine that wrote the data directory fixture. Like the fixture, it must never change.
#[derive(Default)]
struct Journal(Vec<String>);

impl RawStateMachine for Journal {
    type Kind = InMemory;
    type Command = Bytes;
    type Response = usize;
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;
    const RESPONSE_ENCODING: Option<Encoding<usize>> = Some(Encoding::MESSAGE_PACK);

    fn apply(&mut self, command: Bytes, _: &Context) -> io::Result<usize> {
        let command = String::from_utf8_lossy(&command);
        self.0.push(command.into_owned());
        Ok(self.0.len())
    }
    fn snapshot(&self) -> io::Result<Vec<u8>> {
        Ok(self.0.join("\n").into_bytes())
    }
    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut text = String::new();
        snapshot.read_to_string(&mut text)?;
        self.0 = text.lines().map(str::to_owned).collect();
        Ok(())
    }
    fn digest(&self) -> Option<u64> {
        Some(self.0.iter().map(|command| command.len() as u64).sum())
    }
}

fn builder(dir: &Path) -> Builder<Journal> {
    test_builder(1)
        .members([(1, "one:7001")])
        .config(test_config(|config| config.token = "kept".into()))
        .data_dir(dir)
        .cluster(MemoryCluster::new().link(1))
}

/// Writes several segments, two snapshots and two terms, with commands, sessions, digests and
/// membership changes. The file `session` has the id of the session.
fn directory_fixture() -> String {
    let parent = TempDir::new().unwrap();
    let dir = parent.path().join("data");
    let members = [(1, "one:7001"), (2, "two:7002"), (3, "three:7003")];
    let start = |count| {
        let builder =
            builder(&dir).members(members.into_iter().take(count)).config(test_config(|config| {
                config.token = "kept".into();
                config.segment_bytes = Some(4096);
                config.digest_interval = Some(Duration::from_millis(10));
            }));
        builder.start(Journal::default).unwrap()
    };
    let mut replica = start(1);
    let mut session = wait(replica.register_session()).unwrap();
    for count in 1..=60 {
        let mut options = ProposeOptions::new();
        if [11, 51].contains(&count) {
            options = options.request_id(session.next_request_id());
        }
        wait(replica.propose_with(format!("command {count}").into(), options)).unwrap();
        if [20, 40].contains(&count) {
            wait(replica.take_snapshot()).unwrap();
        } else if count == 45 {
            stop([replica]);
            // A member that lists only itself cannot add others.
            replica = start(3);
        }
    }
    let learners = MemberChange::new().add_learner(2, "two:7002").add_learner(3, "three:7003");
    wait(replica.change_members(learners.set_priority(1, 3))).unwrap();
    let timing =
        Timing { heartbeat: Duration::from_millis(30), election: Duration::from_millis(300) };
    wait(replica.set_timing(timing)).unwrap();
    until("a digest", || replica.status().last_matching_digest > Some(60));
    stop([replica]);
    fs::write(dir.join("session"), session.id().to_string()).unwrap();
    pack_files(&dir)
}

#[test]
fn data_directory_fixture_is_readable() {
    let _watchdog = Watchdog::start();
    for fixture in release_texts("directory", directory_fixture) {
        check_directory(&fixture);
    }
}

fn check_directory(fixture: &str) {
    let parent = TempDir::new().unwrap();
    let dir = parent.path().join("data");
    unpack_files(fixture, &dir);
    let session = fs::read_to_string(dir.join("session")).unwrap();
    let replica = builder(&dir).start(Journal::default).expect("replica should start");

    let commands = wait(replica.read(|journal| journal.0.clone()));
    let expected: Vec<String> = (1..=60).map(|number| format!("command {number}")).collect();
    assert_eq!(commands, Ok(expected));

    let status = replica.status();
    let members = status.membership.members.iter();
    let members: Vec<_> = members
        .map(|member| (member.id, member.address.as_str(), member.role, member.priority))
        .collect();
    let expected = [
        (ReplicaId(1), "one:7001", Role::Voter, 3),
        (ReplicaId(2), "two:7002", Role::Learner, 0),
        (ReplicaId(3), "three:7003", Role::Learner, 0),
    ];
    assert_eq!(members, expected);
    let timing = status.membership.timing.expect("cluster timing should be set");
    assert_eq!(timing.heartbeat, Duration::from_millis(30));
    assert_eq!(timing.election, Duration::from_millis(300));

    // The snapshot contains the session and its first response. The second response is in the log.
    for (number, count) in [(1, 11), (2, 51)] {
        let request_id = request_id(session.parse().expect("id should be a number"), number);
        let retried = replica.propose_with(
            format!("command {count}").into(),
            ProposeOptions::new().request_id(request_id),
        );
        assert_eq!(response(retried), Ok(count));
    }
    assert_eq!(wait(replica.propose("command 61".into())), Ok(61));
}

fn message_fixture() -> String {
    let describe = |message: Message| {
        let body = format!("{:?}", message.body);
        let name: String = body.chars().take_while(|char| char.is_alphabetic()).collect();
        let bytes = to_hex(&message.to_bytes());
        format!("{name}\n{}\n{bytes}\n", values_of(&message))
    };
    let messages: Vec<_> = crate::message_examples::messages().map(describe).collect();
    messages.join("\n")
}

/// Each message has three lines: its name, its values, and its bytes.
#[test]
fn message_fixtures_round_trip() {
    let releases = release_texts("messages", message_fixture);
    for fixture in releases.iter().flat_map(|text| text.split("\n\n")) {
        let [name, values, bytes] = fixture.lines().collect::<Vec<_>>()[..] else {
            panic!("expected three lines: {fixture}");
        };
        let bytes = Bytes::from(from_hex(bytes));
        let message = Message::from_bytes(bytes.clone());
        let message = message.unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(values_of(&message), values, "{name}: {message:?}");
        assert_eq!(message.to_bytes(), bytes, "{name}: {message:?}");
    }
}

/// The next release's fixture is written from these examples.
#[test]
fn examples_include_each_kind_of_message() {
    let examples = crate::message_examples::messages();
    let kinds: HashSet<_> = examples.map(|message| message.body.to_bytes()[1]).collect();
    for kind in (0..=u8::MAX).filter(|kind| !kinds.contains(kind)) {
        // A variant without fields.
        let error = Body::from_bytes(vec![0x82, 0x18, kind, 0x80].into()).err();
        let is_unknown = error.is_some_and(|error| error.to_string().contains("unknown enum"));
        assert!(is_unknown, "no example of message kind {kind}");
    }
}

/// Returns the values in a message, in order. Field names are omitted, because they may change.
fn values_of(message: &Message) -> String {
    let text = format!("{message:?}");
    let words = text.split(|char: char| !char.is_alphanumeric());
    // The fixture has the encoded number for a time in nanoseconds.
    let words = words.map(|word| word.strip_suffix("ns").unwrap_or(word));
    let is_value = |word: &&str| {
        word.starts_with(|char: char| char.is_ascii_digit()) || ["true", "false"].contains(word)
    };
    words.filter(is_value).collect::<Vec<_>>().join(" ")
}

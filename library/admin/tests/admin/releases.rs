//! The data and the endpoints of earlier releases, which `testing/fixtures/README.md` describes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::{Duration, SystemTime};

use littleraft::request::{ProposeOptions, RequestId};
use littleraft::{Context, StateMachine};
use littleraft_groups::{Error, Groups, Options};
use littleraft_test_support::fixtures::{pack_files, release_texts, unpack_files};
use littleraft_test_support::free_address;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::fixture::http::Client;
use crate::fixture::machines::{App, Counter, Store};
use crate::fixture::{Hosts, Node, admin, serve, wait};
use crate::groups::start_hosts;
use crate::restore::restore;

/// Stores and returns its commands, and counts the timers that `Unit` sets. Like the fixtures,
/// these types must never change.
#[derive(Default, Serialize, Deserialize)]
struct History {
    commands: Vec<Command>,
    deadline: Option<SystemTime>,
    timers: u64,
}

/// Has each kind of value in serde's data model.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Command {
    Unit,
    Newtype(Option<String>),
    Tuple(bool, i64, u128, f64, char),
    Struct { bytes: Vec<u8>, map: BTreeMap<u64, ()>, time: SystemTime },
}

impl StateMachine for History {
    type Command = Command;
    type Response = Command;

    fn apply(&mut self, command: Command, context: &Context) -> Command {
        if command == Command::Unit {
            self.deadline = Some(context.time);
        }
        self.commands.push(command.clone());
        command
    }

    fn next_deadline(&self) -> Option<SystemTime> {
        self.deadline
    }

    fn on_timer(&mut self, _: &Context) {
        self.deadline = None;
        self.timers += 1;
    }
}

fn commands() -> [Command; 5] {
    let time = SystemTime::UNIX_EPOCH + Duration::from_millis(1_500);
    [
        Command::Unit,
        Command::Newtype(None),
        Command::Newtype(Some("text".into())),
        Command::Tuple(true, -1, u128::MAX, 0.5, 'é'),
        Command::Struct { bytes: vec![0, 255], map: [(7, ())].into(), time },
    ]
}

/// Returns hosts with the same settings in every run.
fn hosts() -> Hosts {
    let mut hosts = Hosts::new();
    hosts.config.token = "release".into();
    hosts
}

pub fn unpacked(fixture: &str) -> Hosts {
    let hosts = hosts();
    unpack_files(fixture, &hosts.path(""));
    hosts
}

fn start_history(hosts: &Hosts) -> Node<History> {
    let (builder, endpoint) = serve(hosts.initial(1, 1), admin());
    Node { replica: builder.start(History::default).unwrap(), endpoint }
}

/// The commands are once in the snapshot and once in the log. The backup is in `file`, and the
/// ids of the first commands, whose responses are in the snapshot, in `ids`.
fn service_fixture() -> String {
    let hosts = hosts();
    let node = start_history(&hosts);
    let await_timers =
        |count| wait(node.read_when(move |history| (history.timers == count).then_some(())));
    let mut session = wait(node.register_session());
    let ids = commands().map(|command| {
        let id = session.next_request_id();
        wait(node.propose_with(command, ProposeOptions::new().request_id(id)));
        id
    });
    fs::write(hosts.path("ids"), serde_json::to_vec(&ids).unwrap()).unwrap();
    await_timers(1);
    wait(node.take_snapshot());
    for command in commands() {
        wait(node.propose(command));
    }
    await_timers(2);
    hosts.run_at(&node, "backup file").text();
    drop(node);
    pack_files(&hosts.path(""))
}

#[test]
fn commands_snapshots_and_backups_are_readable() {
    let history =
        |node: &Node<History>| wait(node.read(|state| (state.commands.clone(), state.timers)));
    let expected = ([commands(), commands()].concat(), 2);
    for fixture in release_texts("service", service_fixture) {
        let hosts = unpacked(&fixture);
        let node = start_history(&hosts);
        let ids: Vec<RequestId> =
            serde_json::from_slice(&fs::read(hosts.path("ids")).unwrap()).unwrap();
        for (id, command) in ids.into_iter().zip(commands()) {
            let retry = node.propose_with(command.clone(), ProposeOptions::new().request_id(id));
            assert_eq!(wait(retry).response, command);
        }
        assert_eq!(history(&node), expected);

        drop(node);
        hosts.wipe(1);
        hosts.run(&restore(1, 1)).text();
        assert_eq!(history(&start_history(&hosts)), expected);
    }
}

/// Stores the state machine version with which each command was applied.
#[derive(Default, Serialize, Deserialize)]
struct Versioned<const VERSION: u32>(Vec<u32>);

impl<const VERSION: u32> StateMachine for Versioned<VERSION> {
    type Command = ();
    type Response = ();

    const VERSION: u32 = VERSION;

    fn apply(&mut self, (): (), context: &Context) {
        self.0.push(context.version);
    }
}

fn start_versioned<const VERSION: u32>(hosts: &Hosts) -> Node<Versioned<VERSION>> {
    let (builder, endpoint) = serve(hosts.initial(1, 1), admin());
    Node { replica: builder.start(Versioned::default).unwrap(), endpoint }
}

/// One command precedes the upgrade to version 7, and one follows it. The backup is in `file`.
fn versioned_fixture() -> String {
    let hosts = hosts();
    wait(start_versioned::<0>(&hosts).propose(()));
    let node = start_versioned::<7>(&hosts);
    wait(node.finish_upgrade());
    wait(node.propose(()));
    hosts.run_at(&node, "backup file").text();
    drop(node);
    pack_files(&hosts.path(""))
}

#[test]
fn directories_and_backups_keep_the_state_machine_version() {
    let check = |hosts: &Hosts| {
        // A cluster that has lost its version would start with that of this binary, or with zero.
        let node = start_versioned::<8>(hosts);
        wait(node.propose(()));
        assert_eq!(wait(node.read(|state| state.0.clone())), [0, 7, 7]);
    };
    for fixture in release_texts("versioned", versioned_fixture) {
        let hosts = unpacked(&fixture);
        check(&hosts);
        hosts.wipe(1);
        hosts.run(&restore(1, 1)).text();
        check(&hosts);
    }
}

fn durable_fixture() -> String {
    let hosts = hosts();
    Node::<Store>::start(hosts.initial(1, 1)).add(42);
    pack_files(&hosts.path(""))
}

#[test]
fn library_state_of_a_durable_state_machine_is_readable() {
    for fixture in release_texts("durable", durable_fixture) {
        let hosts = unpacked(&fixture);
        let node = Node::<Store>::start(hosts.initial(1, 1));
        node.add(1);
        assert_eq!((node.total(), node.status().repair), (43, None));
    }
}

fn start_groups(hosts: &Hosts) -> (Groups<Counter>, [(u64, String); 1]) {
    let address = free_address().to_string();
    let config = hosts.config.clone();
    let options = Options::new(1, &address, hosts.path("1"));
    let groups = Groups::start(options, move |_, builder| {
        builder.config(config.clone()).start(Counter::default)
    });
    (groups.unwrap(), [(1, address)])
}

/// Group 7 exists, and group 3 was removed.
fn groups_fixture() -> String {
    let hosts = hosts();
    let (groups, members) = start_groups(&hosts);
    wait(groups.create(7, members.clone()).unwrap().propose(42));
    wait(groups.create(3, members).unwrap().stop());
    groups.remove(3).unwrap();
    wait(groups.stop());
    pack_files(&hosts.path(""))
}

#[test]
fn directory_of_a_host_with_groups_is_readable() {
    for fixture in release_texts("groups", groups_fixture) {
        let hosts = unpacked(&fixture);
        let (groups, members) = start_groups(&hosts);
        assert_eq!(groups.list().unwrap(), [7]);
        assert_eq!(wait(groups.open(7).unwrap().read(Counter::total)), 42);
        assert!(matches!(groups.create(3, members), Err(Error::Removed(3))));
        wait(groups.stop());
    }
}

#[test]
fn new_group_allows_a_rollback_until_the_upgrade_is_finished() {
    let hosts = unpacked(&release_texts("groups", groups_fixture)[1]);
    let (groups, members) = start_groups(&hosts);
    wait(groups.open(7).unwrap().read(|_| ()));
    let release_of_new = |group| {
        let replica = groups.create(group, members.clone()).unwrap();
        wait(replica.propose(1));
        replica.status().stored_membership().min_release
    };
    assert_eq!(release_of_new(8), Some((0, 4)));
    wait(groups.finish_upgrade());
    assert_eq!(release_of_new(9), Some(littleraft::internal::RELEASE));
    wait(groups.stop());
}

/// Returns a line for each metric and for each field of a response, with a single replica and with
/// groups.
fn describe_endpoints() -> BTreeSet<String> {
    let single = Hosts::new();
    let [node] = single.cluster::<Counter, 1>();
    let with_groups = Hosts::new();
    let [host] = start_hosts(&with_groups, 0..1);
    let mut lines = BTreeSet::new();
    for (kind, endpoint) in [("replica", &node.endpoint), ("host", &host.endpoint)] {
        let client = Client::anonymous(endpoint).with_token();
        let metrics = client.get("/metrics").text();
        let series = metrics.lines().filter_map(describe_metric);
        lines.extend(series.map(|series| format!("{kind} /metrics {series}")));
        let status = serde_json::from_str(&client.get("/status").text()).unwrap();
        describe_json(&format!("{kind} /status "), &status, &mut lines);
    }
    lines
}

/// Returns the type of a metric, or the name and the labels of a series. Buckets may change.
fn describe_metric(line: &str) -> Option<&str> {
    match line.strip_prefix("# ") {
        Some(comment) => comment.strip_prefix("TYPE "),
        None => Some(line.rsplit_once(' ')?.0).filter(|series| !series.contains("le=")),
    }
}

/// Adds the path of each field, and its type unless it is null.
fn describe_json(path: &str, value: &Value, lines: &mut BTreeSet<String>) {
    lines.insert(path.trim_end().into());
    let kind = match value {
        Value::Object(fields) => {
            for (name, field) in fields {
                describe_json(&format!("{path}.{name}"), field, lines);
            }
            return;
        }
        Value::Array(items) => {
            for item in items {
                describe_json(&format!("{path}[]"), item, lines);
            }
            return;
        }
        Value::Null => return,
        // Whether there is a problem depends on the time since the start.
        _ if path.ends_with("problem") => return,
        // The names of an enum's variants are also a promise.
        Value::String(role) if path.ends_with("role") => role,
        Value::String(_) => "string",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
    };
    lines.insert(format!("{path}: {kind}"));
}

#[test]
fn metrics_and_response_fields_still_exist() {
    let current = describe_endpoints();
    let to_text = || current.iter().map(|line| format!("{line}\n")).collect();
    for fixture in release_texts("endpoint", to_text) {
        let missing: Vec<_> = fixture.lines().filter(|line| !current.contains(*line)).collect();
        assert!(missing.is_empty(), "{missing:#?}");
    }
}

#[test]
fn request_bodies_of_the_first_release_are_accepted() {
    let hosts = Hosts::new();
    let [node] = hosts.cluster::<Counter, 1>();
    let client = Client::anonymous(&node.endpoint).with_token();
    let timing = r#"{"heartbeat":{"secs":1,"nanos":0},"election":{"secs":10,"nanos":0}}"#;
    // A change that is understood but rejected has the status code 409.
    for (path, body, code) in [
        ("/members", r#"{"add_learner":{"id":2,"address":"two"}}"#, 200),
        ("/members", r#"{"update":{"id":2,"address":"second"}}"#, 200),
        ("/members", r#"{"set_priority":{"id":1,"priority":5}}"#, 200),
        ("/members", r#"{"remove":{"id":2}}"#, 200),
        ("/members", r#"{"add":{"id":3,"address":"three"}}"#, 200),
        ("/members", r#"{"replace":{"old":3,"id":4,"address":"four"}}"#, 200),
        ("/members", r#"{"promote":{"id":9}}"#, 409),
        ("/members", r#"{"demote":{"id":9}}"#, 409),
        ("/leader", "9", 409),
        ("/timing", timing, 200),
    ] {
        let response = client.request("POST", path, body).unwrap();
        let (actual, text) = (response.code, response.text());
        assert_eq!(actual, code, "{body}: {text}");
    }
}

//! The commands `log` and `state`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use littleraft::{Context, Replica, StateMachine};
use littleraft_test_support::fixtures::{release_text, unpack_files};
use littleraft_test_support::{until, until_some};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::fixture::http::Client;
use crate::fixture::machines::{Counter, Store};
use crate::fixture::{Hosts, Node, Outcome, admin, assert_contains, serve, wait};
use crate::groups::start_hosts;

#[derive(Default, Serialize, Deserialize)]
struct Names {
    names: BTreeMap<String, u64>,
    /// Makes the state differ from those of other replicas.
    #[serde(skip)]
    offset: u64,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Set { name: String, value: u64 },
    Poison,
}

impl StateMachine for Names {
    type Command = Command;
    type Response = ();

    fn apply(&mut self, command: Command, _: &Context) {
        let Command::Set { name, value } = command else { panic!("injected panic") };
        self.names.insert(name, value + self.offset);
    }

    fn restore(&mut self, snapshot: Self) {
        self.names = snapshot.names;
    }
}

fn start(hosts: &Hosts, id: u64, count: u64, offset: u64) -> Node<Names> {
    let (builder, endpoint) = serve(hosts.initial(id, count), admin());
    Node { replica: builder.start(move || Names { offset, ..Names::default() }).unwrap(), endpoint }
}

fn set(name: &str, value: u64) -> Command {
    Command::Set { name: name.into(), value }
}

/// Returns the index of the command.
fn propose(replica: &Replica<Names>, command: Command) -> u64 {
    wait(replica.propose_with(command, Default::default())).index
}

fn entries(outcome: &Outcome) -> Vec<Value> {
    outcome.text().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let read = |path: PathBuf| {
        if path.is_dir() { files(&path) } else { [(path.clone(), fs::read(path).unwrap())].into() }
    };
    paths.flat_map(read).collect()
}

#[test]
fn log_is_the_same_from_a_replica_and_from_its_directory() {
    let hosts = Hosts::new();
    let node = start(&hosts, 1, 1, 0);
    let text = "é\u{1b}[2J\u{9b}\u{202e}\n";
    let index = propose(&node, set(text, 7));
    wait(node.set_timing(node.status().membership.timing.unwrap_or_default()));
    let line = format!("log --to {index}");
    let running = hosts.run_at(&node, &line);
    let last = entries(&running).pop().unwrap();
    assert_eq!((&last["index"], &last["kind"]), (&json!(index), &json!("command")));
    assert_eq!(last["command"], json!({"Set": {"name": text, "value": 7}}));
    assert_eq!(last["term"], node.status().term);
    last["time"].as_str().unwrap().parse::<jiff::Timestamp>().unwrap();
    assert!(!running.stdout().contains(['\u{1b}', '\u{9b}', '\u{202e}']));
    let all = entries(&hosts.run_at(&node, "log"));
    let change = all.iter().rfind(|entry| entry["kind"] == "membership").unwrap();
    assert_eq!(change["membership"]["members"][0]["address"], "127.0.0.1:1");

    hosts.run_at(&node, "log --from 1000").assert_fails("no such entry; the log has the entries");
    hosts.run("log --data-dir 1/data").assert_fails("is in use");
    hosts.run("log --data-dir missing").assert_fails("is not the data directory");
    drop(node);
    let before = files(&hosts.path("1"));
    assert_eq!(hosts.run(&format!("{line} --data-dir 1/data")).text(), running.text());
    assert!(files(&hosts.path("1")) == before);
}

#[test]
fn error_of_a_poison_entry_names_the_command_that_prints_it() {
    let hosts = Hosts::new();
    let node = start(&hosts, 1, 1, 0);
    assert!(node.propose(Command::Poison).wait().is_err());
    let reason = until_some("the replica stops", || node.status().stopped).to_string();
    drop(node);
    let (_, line) = reason.split_once("`littleraft-admin ").unwrap();
    let entry = hosts.run(&line.trim_end_matches('`').replace("DIR", "1/data")).json();
    assert_eq!(entry["command"], "Poison");
}

#[test]
fn group_is_read_from_its_host_or_with_the_journal_of_a_crashed_one() {
    let hosts = Hosts::new();
    let [host] = start_hosts(&hosts, 0..2);
    wait(host.get(1).unwrap().propose(42));
    let run = |line| hosts.run(&format!("{line} --endpoints {}", host.endpoint));
    assert_contains(&run("log --group 1").text(), r#""command":42,"bytes":"Kg=="}"#);
    assert_contains(&run("state --group 1").text(), "\nstate.total = 42\n");
    assert_contains(&run("state --group 0").text(), "\nstate.total = 0\n");
    run("log").assert_fails("--group");

    unpack_files(&release_text("0.4.0", "journal"), &hosts.path("crashed"));
    let before = files(&hosts.path("crashed"));
    let stored = entries(&hosts.run("log --data-dir crashed/groups/0/data"));
    assert_eq!(stored.last().unwrap()["index"], 3);
    assert!(files(&hosts.path("crashed")) == before);
}

#[test]
fn state_is_the_same_from_a_replica_a_backup_and_a_directory() {
    let hosts = Hosts::new();
    let node = start(&hosts, 1, 1, 0);
    propose(&node, set("a", 1));
    let index = propose(&node, set("b = c", 2));
    hosts.run_at(&node, "backup file").text();
    wait(node.take_snapshot());
    let running = hosts.run_at(&node, "state");
    drop(node);
    for outcome in [running, hosts.run("state --backup file"), hosts.run("state --data-dir 1/data")]
    {
        let text = outcome.text();
        let (header, fields) = text.split_once('\n').unwrap();
        assert!(header.strip_prefix("index = ").unwrap().parse::<u64>().unwrap() >= index);
        assert_eq!(fields, "state.names.a = 1\nstate.names[\"b = c\"] = 2\n");
    }
}

#[test]
fn paused_replica_shows_its_state_and_its_log_but_gives_no_backup() {
    let mut hosts = Hosts::new();
    hosts.config.digest_interval = Some(Duration::from_millis(50));
    let nodes = [(1, 0), (2, 0), (3, 100)].map(|(id, offset)| start(&hosts, id, 3, offset));
    until("the third replica pauses", || {
        // This fails while a diverged leader resigns.
        drop(nodes[0].propose(set("a", 1)).wait());
        nodes[2].status().apply_error.is_some()
    });
    let backup = Client::anonymous(&nodes[2].endpoint).with_token().get("/backup").text();
    assert_contains(&backup, "littleraft-admin state");
    assert_contains(&hosts.run_at(&nodes[2], "state").text(), "state.names.a = 101\n");
    assert_contains(&hosts.run_at(&nodes[2], "log").text(), r#"{"name":"a","value":1}"#);
}

#[test]
fn state_that_cannot_be_decoded_is_printed() {
    #[derive(Default, Serialize, Deserialize)]
    struct Undecodable {
        #[serde(skip_serializing_if = "Vec::is_empty", default)]
        #[serde(deserialize_with = "reject")]
        values: Vec<u64>,
    }

    fn reject<'de, D: serde::Deserializer<'de>>(_: D) -> Result<Vec<u64>, D::Error> {
        Err(serde::de::Error::custom("injected failure"))
    }

    impl StateMachine for Undecodable {
        type Command = u64;
        type Response = ();

        fn apply(&mut self, value: u64, _: &Context) {
            self.values.push(value);
        }
    }

    let hosts = Hosts::new();
    let (builder, endpoint) = serve(hosts.initial(1, 1), admin());
    let node = Node { replica: builder.start(Undecodable::default).unwrap(), endpoint };
    wait(node.propose(300));
    hosts.run_at(&node, "backup file").assert_fails("injected failure");
    assert_contains(&hosts.run_at(&node, "state").text(), "state.values[0] = 300\n");
}

#[test]
fn state_with_another_encoding_is_refused() {
    let hosts = Hosts::new();
    let [node] = hosts.cluster::<Store, 1>();
    node.add(1);
    hosts.run_at(&node, "backup file").text();
    for (outcome, reason) in [
        (hosts.run_at(&node, "state"), "has no `StateMachine`"),
        (hosts.run("state --backup file"), "not MessagePack"),
        (hosts.run("state --backup 1"), "must be a regular file"),
    ] {
        outcome.assert_fails(reason);
        assert_eq!(outcome.stdout(), "");
    }
}

#[test]
fn damaged_files_cause_an_error_or_print_only_correct_lines() {
    let hosts = Hosts::new();
    let [node] = hosts.cluster::<Counter, 1>();
    (1..5).for_each(|amount| node.add(amount));
    hosts.run_at(&node, "backup 1/file").text();
    wait(node.take_snapshot());
    drop(node);
    let lines = ["log --data-dir 1/data", "state --data-dir 1/data", "state --backup 1/file"];
    let clean = lines.map(|line| hosts.run(line).text());
    let mut errors = 0;
    for (path, bytes) in files(&hosts.path("1")) {
        let used = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
        for at in (0..used).step_by(used / 3 + 1) {
            let mut flipped = bytes.clone();
            flipped[at] ^= 0x80;
            for damaged in [&flipped, &bytes[..at]] {
                fs::write(&path, damaged).unwrap();
                for (line, clean) in lines.iter().zip(&clean) {
                    let outcome = hosts.run(line);
                    assert!(!outcome.stderr().contains("panicked"), "{outcome:?}");
                    assert!(clean.starts_with(&outcome.stdout()), "{path:?} {at} {outcome:?}");
                    errors += u32::from(!outcome.0.status.success());
                }
            }
        }
        fs::write(&path, bytes).unwrap();
    }
    assert!(errors >= 12, "{errors}");
}

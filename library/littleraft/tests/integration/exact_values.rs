//! A value that a cluster accepts is kept exactly, in its log, its sessions and its snapshots.

use std::collections::BTreeMap;
use std::io;

use littleraft::error::ProposeError;
use littleraft::raw::Snapshot;
use littleraft::request::ProposeOptions;
use littleraft::{Builder, Context, Replica, StateMachine};
use littleraft_admin::offline::take_backup;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::common::hosts::{Hosts, await_status, read};
use crate::common::{stop, time, wait};
use crate::versions::back_up_and_restore;

#[derive(Default, Serialize, Deserialize)]
pub struct Jobs {
    results: BTreeMap<u8, Option<Value>>,
    files: Vec<Vec<u8>>,
    root: Directory,
}

#[derive(Default, Serialize, Deserialize)]
struct Directory {
    children: BTreeMap<String, Directory>,
}

#[derive(Serialize, Deserialize)]
pub enum Command {
    /// Stores `Some` of the value, and responds with the previous result.
    Finish(u8, Value),
    Set(u8, Option<Value>),
    MakeDirectories(usize),
    Store(Vec<u8>),
    Parse(Cell),
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Cell {
    Text(String),
    Blob(#[serde(with = "serde_bytes")] Vec<u8>),
}

impl StateMachine for Jobs {
    type Command = Command;
    type Response = Option<Value>;

    fn apply(&mut self, command: Command, _: &Context) -> Option<Value> {
        match command {
            Command::Finish(job, result) => return self.results.insert(job, Some(result))?,
            Command::Set(job, result) => drop(self.results.insert(job, result)),
            Command::MakeDirectories(depth) => {
                let root = &mut self.root;
                (0..depth).fold(root, |parent, _| parent.children.entry("a".into()).or_default());
            }
            Command::Store(file) => self.files.push(file),
            Command::Parse(_) => {}
        }
        None
    }
}

pub fn start(hosts: &Hosts, builder: Builder<Jobs>) -> Replica<Jobs> {
    hosts.track(builder.start(Jobs::default).unwrap())
}

/// Takes a snapshot and a backup, and restarts a sole member.
fn save_and_restart(hosts: &Hosts, replica: Replica<Jobs>) -> Replica<Jobs> {
    wait(replica.take_snapshot()).unwrap();
    time::block_on(take_backup(&replica)).unwrap().write_to(&mut io::sink()).unwrap();
    stop([replica]);
    start(hosts, hosts.initial(1, 1))
}

/// Proposes `Finish` twice in a session, and returns the response to the retry.
pub fn finish_twice(replica: &Replica<Jobs>, job: u8) -> Result<Option<Value>, ProposeError> {
    let request_id = wait(replica.register_session()).unwrap().next_request_id();
    let options = ProposeOptions::new().request_id(request_id);
    wait(replica.propose_with(Command::Finish(job, json!(1)), options)).unwrap();
    wait(replica.propose_with(Command::Finish(job, json!(1)), options)).map(|retry| retry.response)
}

#[test]
fn null_in_an_option_reaches_every_replica() {
    let hosts = Hosts::new();
    let replicas = [1, 2, 3].map(|id| start(&hosts, hosts.initial(id, 3)));
    wait(replicas[1].propose(Command::Set(1, Some(Value::Null)))).unwrap();
    for replica in &replicas {
        assert_eq!(read(replica, |jobs| jobs.results[&1].clone()), Some(Value::Null));
    }
}

#[test]
fn null_in_an_option_is_saved() {
    let hosts = Hosts::new();
    let replica = start(&hosts, hosts.initial(1, 1));
    wait(replica.propose(Command::Finish(1, Value::Null))).unwrap();
    wait(replica.propose(Command::Set(2, None))).unwrap();
    let replica = save_and_restart(&hosts, replica);
    let expected = BTreeMap::from([(1, Some(Value::Null)), (2, None)]);
    assert_eq!(read(&replica, |jobs| jobs.results.clone()), expected);

    back_up_and_restore(&hosts, replica);
    let restored = start(&hosts, hosts.initial(1, 1));
    assert_eq!(read(&restored, |jobs| jobs.results.clone()), expected);
    save_and_restart(&hosts, restored);
}

#[test]
fn null_in_an_option_is_returned_to_a_retry() {
    let hosts = Hosts::new();
    let replica = start(&hosts, hosts.initial(1, 1));
    wait(replica.propose(Command::Finish(1, Value::Null))).unwrap();
    assert_eq!(finish_twice(&replica, 1), Ok(Some(Value::Null)));
}

#[test]
fn deep_tree_is_saved() {
    fn depth(jobs: &Jobs) -> usize {
        std::iter::successors(Some(&jobs.root), |parent| parent.children.get("a")).count() - 1
    }
    let hosts = Hosts::new();
    let mut replica = start(&hosts, hosts.initial(1, 1));
    for names in [128, 2_000] {
        wait(replica.propose(Command::MakeDirectories(names))).unwrap();
        replica = save_and_restart(&hosts, replica);
        assert_eq!(read(&replica, depth), names);
    }
}

#[test]
fn error_of_a_snapshot_names_the_field() {
    let hosts = Hosts::new();
    let replica = start(&hosts, hosts.initial(1, 1));
    wait(replica.propose(Command::MakeDirectories(2_048))).unwrap();
    let error = wait(replica.take_snapshot()).unwrap_err().to_string();
    assert!(error.contains("more than 4096 levels (at `root.children.*.children."), "{error}");
}

#[test]
fn bytes_that_would_arrive_as_text_are_rejected() {
    let hosts = Hosts::new();
    let replica = start(&hosts, hosts.initial(1, 1));
    let propose = |cell| wait(replica.propose(Command::Parse(cell)));
    let result = propose(Cell::Blob("abc".into()));
    assert!(matches!(&result, Err(ProposeError::Invalid(text)) if text.contains("`untagged`")));
    assert_eq!(propose(Cell::Text("abc".into())), Ok(None));
    assert_eq!(propose(Cell::Blob(vec![0xff])), Ok(None));
}

#[test]
fn response_that_would_change_is_not_returned_to_a_retry() {
    #[derive(Serialize, Deserialize)]
    struct Blobs;

    impl StateMachine for Blobs {
        type Command = ();
        type Response = Cell;

        fn apply(&mut self, (): (), _: &Context) -> Cell {
            Cell::Blob("abc".into())
        }
    }

    let hosts = Hosts::new();
    let replica = hosts.track(hosts.initial(1, 1).start(|| Blobs).unwrap());
    let request_id = wait(replica.register_session()).unwrap().next_request_id();
    let attempt = || wait(replica.propose_with((), ProposeOptions::new().request_id(request_id)));
    assert!(matches!(attempt().unwrap().response, Cell::Blob(_)));
    assert!(matches!(attempt(), Err(ProposeError::ResponseDiscarded { .. })));
}

#[test]
fn vector_of_bytes_takes_one_byte_each_in_the_log() {
    let hosts = Hosts::new();
    let replica = start(&hosts, hosts.initial(1, 1));
    read(&replica, |_| ());
    let file = vec![0xff; 100_000];
    wait(replica.propose(Command::Store(file.clone()))).unwrap();
    await_status(&replica, |status| status.log_bytes > 100_000);
    assert!(replica.status().log_bytes < 150_000, "{}", replica.status().log_bytes);
    assert_eq!(read(&replica, |jobs| jobs.files.clone()), [file]);
}

/// A retry is recognized by its bytes, and a starting replica does not know the cluster's format.
#[test]
fn retry_with_a_vector_of_bytes_is_recognized_after_a_restart() {
    let hosts = Hosts::new();
    let replica = start(&hosts, hosts.initial(1, 1));
    let request_id = wait(replica.register_session()).unwrap().next_request_id();
    let store = |replica: &Replica<Jobs>| {
        let options = ProposeOptions::new().request_id(request_id);
        wait(replica.propose_with(Command::Store(vec![0xff; 100]), options)).unwrap();
    };
    store(&replica);
    stop([replica]);
    let replica = start(&hosts, hosts.initial(1, 1));
    store(&replica);
    assert_eq!(read(&replica, |jobs| jobs.files.len()), 1);
}

//! Tests the `skip` command. These tests do not skip an entry in a real store, because no known
//! request makes the store panic. The library's tests cover that case.

use std::io::{self, Read};
use std::path::Path;
use std::process::{Command, Output};

use little_raft::cluster::MemoryCluster;
use little_raft::error::StopReason;
use little_raft::raw::{Bytes, Encoding, InMemory, RawStateMachine};
use little_raft::{Context, Replica};
use little_raft_server::data_dir::log_dir;
use little_raft_server::serve::ServeError;

use crate::bound::output;
use crate::common::TestDir;

/// A state machine that counts commands and panics on an empty one.
struct PanickingMachine(u64);

impl RawStateMachine for PanickingMachine {
    type Kind = InMemory;
    type Command = Bytes;
    type Response = u64;
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;

    fn apply(&mut self, command: Bytes, _: &Context) -> io::Result<u64> {
        assert!(!command.is_empty());
        self.0 += 1;
        Ok(self.0)
    }
    fn snapshot(&self) -> io::Result<Vec<u8>> {
        Ok(Vec::new())
    }
    fn restore(&mut self, _: &mut dyn Read) -> io::Result<()> {
        Ok(())
    }
}

fn start(data_dir: &Path) -> Replica<PanickingMachine> {
    let replica = Replica::builder(1).members([(1, "here")]);
    let replica = replica.cluster(MemoryCluster::new().link(1));
    let replica = replica.options(|options| options.timeout = std::time::Duration::from_secs(60));
    replica
        .data_dir(log_dir(data_dir))
        .start(|| PanickingMachine(0))
        .expect("replica should start")
}

/// Runs a shell command line, substituting the path of our binary.
fn run(line: &str) -> Output {
    let line = line.replacen("little-raft", "\"$0\"", 1);
    output(Command::new("/bin/sh").args(["-c", &line, env!("CARGO_BIN_EXE_little-raft")]))
}

#[test]
fn suggested_skip_command_skips_only_that_entry() {
    let folder = TestDir::new();
    let data_dir = folder.0.join("a member's data");
    let replica = start(&data_dir);
    assert_eq!(replica.propose("one".into()).wait(), Ok(1));
    assert!(replica.propose("".into()).wait().is_err());
    drop(
        replica
            .status_when(|status| status.stopped.is_some())
            .wait(),
    );
    let Err(reason @ StopReason::Command { .. }) = replica.stop().wait() else {
        panic!("the replica did not stop at the poison entry");
    };
    let message = ServeError::stopped(reason, &data_dir).to_string();
    let line = message
        .lines()
        .last()
        .expect("message should end with a command");

    let rejected = run(&line.replace('@', "0@"));
    assert_eq!(rejected.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&rejected.stderr).contains("has not stopped at entry"));
    let agreed = run(line);
    assert!(agreed.status.success(), "{message}: {agreed:?}");
    assert_eq!(start(&data_dir).propose("two".into()).wait(), Ok(2));
}

//! A replica moves its state from memory to disk, or is rolled back from disk to memory.

use std::io::{self, Read};

use littleraft::raw::{Encoding, InMemory, RawStateMachine};
use littleraft::{Builder, Context};

use crate::common::hosts::{Hosts, await_stop, await_voters, read};
use crate::common::store::Store;
use crate::common::{stop, test_config, until, wait};

/// The state of a `Store`, in memory.
struct Total(u64);

impl RawStateMachine for Total {
    type Kind = InMemory;
    type Command = u64;
    type Response = u64;
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<u64> = Encoding::MESSAGE_PACK;

    fn apply(&mut self, add: u64, _: &Context) -> io::Result<u64> {
        self.0 += add;
        Ok(self.0)
    }

    fn snapshot(&self) -> io::Result<Vec<u8>> {
        Ok(self.0.to_le_bytes().into())
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut total = [0; 8];
        snapshot.read_exact(&mut total).map(|()| self.0 = u64::from_le_bytes(total))
    }
}

#[test]
fn state_on_disk_receives_the_initial_state_from_the_log() {
    let hosts = Hosts::new();
    let replica = hosts.track(hosts.initial(1, 1).start(|| Total(100)).unwrap());
    assert_eq!(wait(replica.propose(1)), Ok(101));
    hosts.hub().crash(1);
    for _ in 0..2 {
        let moved = hosts.start_store(hosts.initial(1, 1));
        assert_eq!(read(&moved, |store| store.current.total), 101);
        stop([moved]);
    }
}

#[test]
fn initial_state_is_restored_again_after_a_crash() {
    let hosts = Hosts::new();
    let replica = hosts.track(hosts.initial(1, 1).start(|| Total(100)).unwrap());
    read(&replica, |total| total.0);
    hosts.hub().crash(1);
    await_stop(&hosts.track(hosts.initial(1, 1).start_durable(Store::crashing).unwrap()));
    let moved = hosts.start_store(hosts.initial(1, 1));
    assert_eq!(read(&moved, |store| store.current.total), 100);
}

#[test]
fn rollback_to_memory_is_rejected_and_keeps_the_data() {
    fn builder<M: RawStateMachine>(hosts: &Hosts, id: u64) -> Builder<M> {
        hosts.initial(id, 3).config(test_config(|config| config.retained_entries = Some(0)))
    }
    let hosts = Hosts::new();
    let [first, _second, _third] = [1, 2, 3].map(|id| hosts.start_store(builder(&hosts, id)));
    await_voters(&first);
    until("the log is compacted", || {
        wait(first.propose(1)).unwrap();
        first.status().first_index > 1
    });
    stop([first]);

    let error = builder(&hosts, 1).start(|| Total(0)).unwrap_err().to_string();
    assert!(error.contains("`start_durable`"), "{error}");
    let first = hosts.start_store(builder(&hosts, 1));
    assert!(read(&first, |store| store.current.total) > 0);
    assert_eq!(first.status().repair, None);
}

//! Hosts with groups, on TCP.

mod commands;
mod metrics;
mod probes;
mod restore;

use std::io;
use std::ops::{Deref, Range};

use littleraft::error::StartError;
use littleraft_groups::{Groups, Options};
use littleraft_test_support::{free_address, until_some};

use crate::fixture::http::Client;
use crate::fixture::machines::Counter;
use crate::fixture::{Hosts, Outcome, TIMEOUT, admin, wait};

/// The group that fails to start on every host.
const BROKEN: u64 = 666;
/// The group whose state diverges on host 3.
const DIVERGED: u64 = 667;

/// A host and the address of its endpoint. Dropping it waits until the host has stopped.
pub struct Host {
    id: u64,
    address: String,
    groups: Groups<Counter>,
    pub endpoint: String,
}

impl Host {
    fn start(hosts: &Hosts, id: u64) -> Self {
        Self::start_at(hosts, id, free_address().to_string())
    }

    fn start_at(hosts: &Hosts, id: u64, address: String) -> Self {
        Self::start_broken(hosts, id, address, BROKEN)
    }

    /// Starts a host on which the group `broken` fails to start.
    fn start_broken(hosts: &Hosts, id: u64, address: String, broken: u64) -> Self {
        let config = hosts.config.clone();
        let options = Options::new(id, &address, hosts.path(&id.to_string()));
        let groups = Groups::start(options, move |group, builder| {
            if group == broken {
                return Err(StartError::io("cannot start", io::Error::other("private data")));
            }
            let counter =
                if (id, group) == (3, DIVERGED) { Counter::diverged } else { Counter::default };
            builder.config(config.clone()).start(counter)
        });
        let groups = groups.unwrap();
        let endpoint = admin().serve_groups(&groups, "127.0.0.1:0").unwrap().to_string();
        Self { id, address, groups, endpoint }
    }

    fn client(&self) -> Client {
        Client::anonymous(&self.endpoint)
    }

    fn run(&self, hosts: &Hosts, line: &str) -> Outcome {
        hosts.run(&format!("{line} --endpoints {}", self.endpoint))
    }

    /// Repeats a command that fails during an election, or while the host is starting.
    fn run_until_success(&self, hosts: &Hosts, line: &str) -> Outcome {
        until_some(line, || Some(self.run(hosts, line)).filter(|run| run.0.status.success()))
    }

    fn leaders(&self) -> u64 {
        self.hosts()[0].leaders
    }
}

impl Deref for Host {
    type Target = Groups<Counter>;

    fn deref(&self) -> &Groups<Counter> {
        &self.groups
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        drop(self.stop().wait_timeout(TIMEOUT));
    }
}

/// Starts `COUNT` hosts, each of which is a member of all `groups`.
pub fn start_hosts<const COUNT: usize>(hosts: &Hosts, groups: Range<u64>) -> [Host; COUNT] {
    let started = std::array::from_fn(|index| Host::start(hosts, index as u64 + 1));
    create(&started, groups);
    started
}

/// Creates groups, and waits until all `members` vote in them.
fn create(members: &[Host], groups: Range<u64>) {
    let addresses = || members.iter().map(|host| (host.id, &host.address));
    let create = |group| members.iter().map(move |host| host.create(group, addresses()).unwrap());
    for replica in groups.flat_map(create).collect::<Vec<_>>() {
        wait(replica.status_when(|status| status.is_voter && status.leader.is_some()));
    }
}

/// Creates the directory of a group, so that the host lists it.
fn create_directory(hosts: &Hosts, id: u64, group: u64) {
    std::fs::create_dir_all(hosts.path(&format!("{id}/groups/{group}"))).unwrap();
}

//! `finish-upgrade`, and the readiness of a replica that cannot apply a command.

use littleraft::{Builder, Context, Replica, StateMachine};
use littleraft_groups::{Groups, Options};
use littleraft_test_support::{free_address, until_some};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::fixture::http::Client;
use crate::fixture::machines::App;
use crate::fixture::{Hosts, Node, admin, assert_contains, settle, wait};
use crate::probes::{assert_not_ready, await_ready};

/// A counter. An amount is the version that it requires.
#[derive(Default, Serialize, Deserialize)]
struct Release<const VERSION: u32>(u64);

impl<const VERSION: u32> StateMachine for Release<VERSION> {
    type Command = u64;
    type Response = ();

    const VERSION: u32 = VERSION;

    fn required_version(amount: &u64) -> u32 {
        *amount as u32
    }

    fn apply(&mut self, amount: u64, _: &Context) {
        self.0 += amount;
    }
}

impl<const VERSION: u32> App for Release<VERSION> {
    fn start(builder: Builder<Self>) -> Replica<Self> {
        builder.start(Self::default).unwrap()
    }

    fn total(&self) -> u64 {
        self.0
    }
}

/// A release that has changed the type of the command without declaring a version.
#[derive(Default, Serialize, Deserialize)]
struct Careless(u64);

impl StateMachine for Careless {
    type Command = String;
    type Response = ();

    fn apply(&mut self, _: String, _: &Context) {}
}

/// A host with groups, which stops when it is dropped.
struct Host<M: StateMachine> {
    groups: Groups<M>,
    endpoint: String,
}

impl<M: StateMachine + Default> Host<M> {
    /// Starts a host that is a member of groups 0 and 1, together with the other `addresses`.
    fn start(hosts: &Hosts, id: u64, addresses: &[String]) -> Self {
        let config = hosts.config.clone();
        let options = Options::new(id, &addresses[id as usize - 1], hosts.path(&id.to_string()));
        let start = move |_, builder: Builder<M>| builder.config(config.clone()).start(M::default);
        let groups = Groups::start(options, start).unwrap();
        for group in 0..2 {
            groups.create(group, (1..).zip(addresses)).unwrap();
        }
        let endpoint = admin().serve_groups(&groups, "127.0.0.1:0").unwrap().to_string();
        Self { groups, endpoint }
    }
}

impl<M: StateMachine> Drop for Host<M> {
    fn drop(&mut self) {
        drop(self.groups.stop().wait_timeout(crate::fixture::TIMEOUT));
    }
}

#[test]
fn tool_finishes_the_upgrade_once_all_replicas_have_it() {
    let hosts = Hosts::new();
    let [first, second] = hosts.cluster::<Release<0>, 2>();
    drop(first);
    let first = Node::<Release<1>>::start(hosts.initial(1, 2));
    until_some("the older replica is named", || {
        let error = hosts.run_at(&first, "finish-upgrade").stderr();
        error.contains("replica 2 has an older binary").then_some(())
    });

    drop(second);
    let second = Node::<Release<1>>::start(hosts.initial(2, 2));
    settle([&first, &second]);
    assert_contains(&hosts.healthy_status(&first, "").text(), "1 (cluster: 0)");
    let finished = until_some("the upgrade is finished", || {
        Some(hosts.run_at(&second, "finish-upgrade --json")).filter(|run| run.0.status.success())
    });
    assert_eq!(finished.json(), json!({"state_machine_version": 1}));
    first.add(1);
    assert_contains(&hosts.run_at(&first, "finish-upgrade").text(), "the upgrade is finished");
}

#[test]
fn tool_finishes_the_upgrade_of_all_groups() {
    let hosts = Hosts::new();
    let addresses = [free_address().to_string(), free_address().to_string()];
    let [first, second] = [1, 2].map(|id| Host::<Release<0>>::start(&hosts, id, &addresses));
    for group in 0..2 {
        wait(second.groups.get(group).unwrap().propose(0));
    }
    drop(first);
    let first = Host::<Release<1>>::start(&hosts, 1, &addresses);
    let run = || hosts.run(&format!("finish-upgrade --endpoints {}", first.endpoint));
    until_some("the older host is named", || run().stderr().contains(": [2];").then_some(()));

    drop(second);
    let second = Host::<Release<1>>::start(&hosts, 2, &addresses);
    let finished = until_some("the upgrade", || Some(run()).filter(|run| run.0.status.success()));
    assert_eq!(finished.text(), "all groups have version 1 of the state machine\n");
    for group in 0..2 {
        wait(second.groups.get(group).unwrap().propose(1));
    }
}

#[test]
fn paused_groups_and_their_host_are_not_ready() {
    let hosts = Hosts::new();
    let addresses = [free_address().to_string(), free_address().to_string()];
    let old = Host::<Release<0>>::start(&hosts, 1, &addresses);
    let new = Host::<Careless>::start(&hosts, 2, &addresses);
    await_ready(&Client::anonymous(&old.endpoint));
    for group in 0..2 {
        wait(new.groups.get(group).unwrap().propose("text".into()));
    }
    for group in 0..2 {
        wait(old.groups.get(group).unwrap().status_when(|status| status.apply_error.is_some()));
    }
    assert_not_ready(&old.endpoint, "2 of 2 groups have no leader, are paused or have failed");
    let group = Client::anonymous(&old.endpoint).get("/groups/0/ready");
    assert_eq!(group.code, 503);
    assert_contains(&group.text(), "has paused the state machine");
}

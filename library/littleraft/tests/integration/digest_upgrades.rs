//! Upgrades that change the digest function, as a new field does if the digest is a derived `Hash`.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use littleraft::config::Config;
use littleraft::error::StartError;
use littleraft::internal::FatalCause;
use littleraft::{Builder, Context, Replica, StateMachine};
use serde::{Deserialize, Serialize};

use crate::common::hosts::{Hosts, read};
use crate::common::{stop, test_config, until_some, wait};

const OLD: u64 = 1 << 32;
const NEW: u64 = 2 << 32;

#[derive(Default, Serialize, Deserialize)]
struct Counter<const RELEASE: u64> {
    count: u64,
    /// The counts whose digests this process has computed.
    #[serde(skip)]
    digested: RefCell<BTreeSet<u64>>,
}

impl<const RELEASE: u64> StateMachine for Counter<RELEASE> {
    type Command = ();
    /// The index of the command.
    type Response = u64;

    fn apply(&mut self, (): (), context: &Context) -> u64 {
        self.count += 1;
        context.index
    }

    fn digest(&self) -> Option<u64> {
        self.digested.borrow_mut().insert(self.count);
        Some(RELEASE + self.count)
    }

    fn restore(&mut self, snapshot: Self) {
        self.count = snapshot.count;
    }
}

struct Cluster {
    hosts: Hosts,
    config: Config,
}

impl Cluster {
    fn new(change: fn(&mut Config)) -> Self {
        let mut config = test_config(change);
        config.digest_interval = Some(Duration::from_millis(200));
        Self { hosts: Hosts::new(), config }
    }

    fn try_start<const RELEASE: u64>(
        &self,
        builder: Builder<Counter<RELEASE>>,
    ) -> Result<Replica<Counter<RELEASE>>, StartError> {
        let replica = builder.config(self.config.clone()).start(Counter::default)?;
        Ok(self.hosts.track(replica))
    }

    fn start<const RELEASE: u64>(&self, id: u64) -> Replica<Counter<RELEASE>> {
        self.try_start(self.hosts.initial(id, 3)).unwrap()
    }
}

/// Proposes commands until `result` returns a value, because only a changed state is compared
/// again.
fn write_until<T, const RELEASE: u64>(
    through: &Replica<Counter<RELEASE>>,
    mut result: impl FnMut() -> Option<T>,
) -> T {
    until_some("the digests are compared", || {
        wait(through.propose(())).unwrap();
        result()
    })
}

fn await_agreement<const RELEASE: u64>(replicas: &[Replica<Counter<RELEASE>>]) {
    let index = wait(replicas[0].propose(())).unwrap();
    let has_matched =
        |replica: &Replica<Counter<RELEASE>>| replica.status().last_matching_digest > Some(index);
    write_until(&replicas[0], || replicas.iter().all(has_matched).then_some(()));
}

#[test]
fn mismatch_is_reported_without_a_stop_until_the_upgrade_is_complete() {
    let cluster = Cluster::new(|_| {});
    let new = cluster.start::<NEW>(1);
    let old = [2, 3].map(|id| cluster.start::<OLD>(id));
    write_until(&new, || new.status().digest_mismatch.filter(|last| last.is_outvoted));
    let mismatch = write_until(&new, || old[0].status().digest_mismatch);
    assert_eq!((mismatch.peer, mismatch.is_outvoted), (new.id(), false));
    cluster.hosts.await_report(1, "and the majority");

    stop(old);
    let all = [new, cluster.start::<NEW>(2), cluster.start::<NEW>(3)];
    await_agreement(&all);
    write_until(&all[0], || all[0].status().digest_mismatch.is_none().then_some(()));
}

#[test]
fn comparisons_from_before_the_start_are_skipped() {
    let cluster = Cluster::new(|config| config.stop_on_divergence = true);
    let old = [1, 2, 3].map(|id| cluster.start::<OLD>(id));
    await_agreement(&old);
    wait(old[0].propose(())).unwrap();
    let count = read(&old[0], |counter| counter.count);
    stop(old);

    // Three replicas find the old comparisons in their own logs, and one in the leader's.
    let mut new = Vec::from([1, 2, 3].map(|id| cluster.start::<NEW>(id)));
    new.push(cluster.try_start::<NEW>(cluster.hosts.joining(4, 1)).unwrap());
    await_agreement(&new);
    for replica in &new {
        assert_eq!(replica.status().digest_mismatch, None);
        let digested = read(replica, |counter| counter.digested.take());
        assert_eq!(digested.range(1..count).next(), None);
    }
}

#[test]
fn stop_survives_a_restart_without_self_healing() {
    let cluster = Cluster::new(|config| {
        config.stop_on_divergence = true;
        config.self_healing = false;
    });
    let new = cluster.start::<NEW>(1);
    let old = [2, 3].map(|id| cluster.start::<OLD>(id));
    let reason = write_until(&old[0], || new.status().stopped);
    assert!(matches!(reason.fatal_cause(), Some(FatalCause::Diverged { .. })), "{reason}");
    assert!(new.status().digest_mismatch.unwrap().is_outvoted);
    stop([new]);
    let error = cluster.try_start::<NEW>(cluster.hosts.initial(1, 3)).unwrap_err();
    assert!(matches!(error.fatal_cause(), Some(FatalCause::Blocked { .. })), "{error}");
    assert!(error.to_string().contains("only if the other members"), "{error}");
}

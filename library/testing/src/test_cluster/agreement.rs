//! Checks that the replicas converge on the same state.

use std::any::type_name;
use std::fmt::Debug;
use std::time::Duration;

use futures_util::future::join_all;
use littleraft::error::StopReason;
use littleraft::internal::FatalCause;
use littleraft::raw::RawStateMachine;
use littleraft::request::StaleRead;
use littleraft::status::Status;
use littleraft::{Pending, Replica};
use tokio::time::{sleep, timeout};

use super::ending::assert_not_diverged;
use super::{TICK, TestCluster};

/// The time within which a cluster without faults must recover.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);

impl<M: RawStateMachine> TestCluster<M> {
    /// Ends all faults, restarts the crashed hosts, and checks that the replicas agree. Returns the
    /// value on which they agree.
    ///
    /// `value` selects what to compare, such as `Clone::clone`. It runs on each replica at the same
    /// log index, which includes every write that was acknowledged before this call. Witnesses and
    /// removed members are skipped.
    ///
    /// # Panics
    ///
    /// Panics if the values or the [digests](littleraft::StateMachine::digest) differ, or if a
    /// replica has stopped, runs another type of state machine or does not catch up.
    pub async fn assert_agreement<T: PartialEq + Debug + Send + 'static>(
        &self,
        value: impl Fn(&M) -> T + Clone + Send + 'static,
    ) -> T {
        self.end_faults();
        let Ok(mut reads) = timeout(RECOVERY_TIMEOUT, self.read_at_same_index(value)).await else {
            let reasons: Vec<_> = self.members().iter().map(describe).collect();
            panic!("the replicas have not caught up within {RECOVERY_TIMEOUT:?}: {reasons:#?}");
        };
        self.members().iter().for_each(|replica| assert_not_diverged(&replica.status()));
        let (first, expected) = reads.remove(0);
        for (id, read) in reads {
            assert!(
                read.value == expected.value,
                "the replicas disagree at index {}, so `apply` is not deterministic or a snapshot \
                 does not restore the whole state\n  replica {first}: {:?}\n  replica {id}: {:?}",
                read.applied,
                expected.value,
                read.value,
            );
        }
        expected.value
    }

    async fn read_at_same_index<T: Send + 'static>(
        &self,
        value: impl Fn(&M) -> T + Clone + Send + 'static,
    ) -> Vec<(u64, StaleRead<T>)> {
        while !self.are_members_open()
            || request_all(&self.members(), |replica| replica.read(|_| ())).await.is_none()
        {
            sleep(100 * TICK).await;
        }
        // Timers and the application's tasks may keep the log growing.
        loop {
            let reads =
                request_all(&self.members(), |replica| replica.read_stale(value.clone())).await;
            if let Some(reads) = reads
                && reads.iter().all(|(_, read)| read.applied == reads[0].1.applied)
            {
                return reads;
            }
            sleep(TICK).await;
        }
    }

    /// Returns whether exactly the hosts that the group lists have it, which takes a while after a
    /// wipe or a move. Hosts without groups always do.
    fn are_members_open(&self) -> bool {
        let mut hosts = self.ids().into_iter().filter(|id| self.has_groups(*id));
        hosts.all(|id| self.is_listed(id) == self.status(id).is_some_and(|own| !has_left(&own)))
    }

    fn has_groups(&self, id: u64) -> bool {
        self.hosts.get(id).groups.is_some()
    }

    /// Returns whether the newest membership lists a replica.
    fn is_listed(&self, id: u64) -> bool {
        let statuses = self.ids().into_iter().filter_map(|id| self.status(id));
        let newest = statuses.max_by_key(|status| status.membership.version);
        newest.is_some_and(|newest| newest.membership.member(id).is_some())
    }

    /// Returns the replicas that must have the state.
    fn members(&self) -> Vec<Replica<M>> {
        let mut members = Vec::new();
        for status in self.ids().into_iter().filter_map(|id| self.status(id)) {
            match &status.stopped {
                Some(StopReason::Removed) => {}
                Some(_) if self.has_groups(status.id.0) && has_left(&status) => {}
                Some(reason) => panic!("replica {} has stopped: {reason}", status.id),
                None if status.is_witness() => {}
                None => members.push(self.replica(status.id.0)),
            }
        }
        assert!(!members.is_empty(), "no replica runs `{}`", type_name::<M>());
        members
    }
}

/// Returns whether a replica of a group has stopped, and its host is about to discard it.
fn has_left(status: &Status) -> bool {
    let is_replaced = |reason: &StopReason| reason.fatal_cause() == Some(&FatalCause::Replaced);
    status
        .stopped
        .as_ref()
        .is_some_and(|reason| *reason == StopReason::Removed || is_replaced(reason))
}

/// Sends a request to all replicas at once, and returns the results if none has failed.
async fn request_all<M: RawStateMachine, T, E>(
    replicas: &[Replica<M>],
    request: impl Fn(&Replica<M>) -> Pending<T, E>,
) -> Option<Vec<(u64, T)>> {
    let results = join_all(replicas.iter().map(request)).await;
    let results = replicas.iter().zip(results);
    results.map(|(replica, result)| Some((replica.id().0, result.ok()?))).collect()
}

/// Describes the progress of a replica, and anything that prevents it.
fn describe<M: RawStateMachine>(replica: &Replica<M>) -> String {
    let status = replica.status();
    let id = status.id;
    let applied = status.applied;
    let committed = status.committed;
    let errors = [
        status.apply_error.map(|error| error.to_string()),
        status.joining.map(|error| error.to_string()),
        status.snapshot_error.map(|error| error.to_string()),
    ];
    let errors: String = errors.iter().flatten().map(|error| format!("; {error}")).collect();
    format!("replica {id} has applied {applied} of {committed} entries{errors}")
}

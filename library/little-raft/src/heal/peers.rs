//! Finds out which of the other members are up, and what they have.

use std::sync::Arc;

use std::time::{Duration, Instant};

use little_raft_core::{Member, RENEWAL_SILENCE, Timing};

use super::Healing;
use super::mark::Mark;
use crate::builtin::Dialer;
use crate::client::{About, BlockingClient};

/// The group has this many election timeouts to answer. It may have to elect a leader first, and to do so twice.
const PATIENCE: u32 = 3 * RENEWAL_SILENCE;
/// One download may take longer than that, and still break off.
const ATTEMPTS_MIN: u32 = 3;

impl Mark {
    /// Returns the other members that have a state.
    pub(super) fn full_others(&self) -> impl Iterator<Item = &Member> {
        self.others().filter(|member| !member.witness)
    }

    /// Returns the time that the group has to answer.
    pub(super) fn patience(&self) -> Duration {
        self.timing().election * PATIENCE
    }

    fn timing(&self) -> Timing {
        self.members.timing.unwrap_or_default()
    }
}

impl Healing {
    /// Whether any other member of the marked cluster answers.
    pub(crate) fn is_group_up(&self, mark: &Mark) -> bool {
        mark.others().any(|it| self.about(mark, it).is_some())
    }

    /// Whether the others that have a leader are a majority. One that was wiped answers, too, but has none.
    pub(crate) fn can_be_spared(&self, mark: &Mark) -> bool {
        self.are_a_majority(mark, |it| it.has_leader)
    }

    /// Whether the others that run this member's version are a majority.
    pub(super) fn has_majority_this_version(&self, mark: &Mark) -> bool {
        self.are_a_majority(mark, |it| it.version == self.version)
    }

    /// Whether another member has a state that reaches this index.
    pub(super) fn has_other_state(&self, mark: &Mark, index: u64) -> bool {
        let mut answers = mark.full_others().filter_map(|it| self.about(mark, it));
        answers.any(|it| it.applied >= index)
    }

    /// Whether two other full replicas have all that is committed. In a group with a witness, one is enough.
    pub(super) fn have_others_everything(&self, mark: &Mark) -> bool {
        let needed = if mark.others().any(|it| it.witness) {
            1
        } else {
            2
        };
        let has_everything = |member: &&Member| {
            self.about(mark, member).is_some() && self.client([*member]).has_everything()
        };
        mark.full_others().filter(has_everything).count() >= needed
    }

    fn are_a_majority(&self, mark: &Mark, counts: impl Fn(About) -> bool) -> bool {
        let counts = |member: &&Member| self.about(mark, member).is_some_and(&counts);
        let ids: Vec<_> = mark.others().filter(counts).map(|it| it.id).collect();
        mark.members.has_quorum(|id| ids.contains(&id))
    }

    /// Returns what a member says about itself, if it answers and belongs to the marked cluster.
    fn about(&self, mark: &Mark, member: &Member) -> Option<About> {
        let about = self.client([member]).about();
        about.filter(|it| it.cluster == mark.identity.cluster)
    }

    pub(super) fn client<'a>(
        &self,
        members: impl IntoIterator<Item = &'a Member>,
    ) -> BlockingClient {
        #[cfg(feature = "net")]
        let dialer = Dialer::new(self.tls.clone());
        #[cfg(not(feature = "net"))]
        let dialer = Dialer::default();
        let cluster = self.cluster.clone().unwrap_or_else(|| Arc::new(dialer));
        let cluster = self.interrupt.wrap(cluster);
        BlockingClient::new(cluster, members.into_iter().map(|it| &it.address))
    }

    /// Makes attempts until one succeeds, for the time that the group has to answer. The others may be starting, too.
    pub(super) fn patiently<T, E>(
        &self,
        mark: &Mark,
        mut attempt: impl FnMut() -> Result<T, E>,
    ) -> Result<T, E> {
        let end = Instant::now() + mark.patience();
        let mut count = 0;
        loop {
            count += 1;
            let outcome = attempt();
            let has_time = Instant::now() < end || count < ATTEMPTS_MIN;
            if outcome.is_ok() || !has_time || self.interrupt.wait(mark.timing().heartbeat) {
                return outcome;
            }
        }
    }
}

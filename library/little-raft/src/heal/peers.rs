//! Finds out which of the other members are up.

use super::Healing;
use super::mark::Mark;

impl Healing {
    /// Whether any other member of the marked cluster answers.
    pub(crate) fn is_group_up(&self, mark: &Mark) -> bool {
        let mut others = mark.others();
        others.any(|member| self.version_at(mark, &member.address).is_some())
    }

    /// Whether the others that have a leader are a majority. One that was wiped answers, too, but has none.
    pub(crate) fn can_be_spared(&self, mark: &Mark) -> bool {
        self.are_a_majority(mark, |_, has_leader| has_leader)
    }

    /// Whether the others that run this member's version are a majority.
    #[cfg(all(feature = "wal", feature = "net"))]
    pub(super) fn has_majority_this_version(&self, mark: &Mark) -> bool {
        self.are_a_majority(mark, |version, _| version == self.version)
    }

    fn are_a_majority(&self, mark: &Mark, counts: impl Fn(String, bool) -> bool) -> bool {
        let answers = mark
            .others()
            .filter_map(|it| Some((it.id, self.version_at(mark, &it.address)?)));
        let counted = answers
            .filter_map(|(id, (version, has_leader))| counts(version, has_leader).then_some(id));
        let ids: Vec<_> = counted.collect();
        mark.members.has_quorum(|id| ids.contains(&id))
    }

    /// Returns the version of the replica at this address and whether it has a leader, if it answers and belongs to the marked cluster.
    #[cfg(feature = "net")]
    fn version_at(&self, mark: &Mark, address: &str) -> Option<(String, bool)> {
        let (cluster, answer) = self.client([address]).version()?;
        (cluster == mark.identity.cluster).then_some(answer)
    }

    #[cfg(not(feature = "net"))]
    fn version_at(&self, _: &Mark, _: &str) -> Option<(String, bool)> {
        None
    }

    #[cfg(feature = "net")]
    pub(super) fn client<'a>(&self, addresses: impl IntoIterator<Item = &'a str>) -> crate::Client {
        let client = crate::Client::new(addresses);
        match &self.tls {
            Some(tls) => client.tls(tls.clone()),
            None => client,
        }
    }
}

//! The record that a host keeps of a group that has left it, and the notices that spread it.
//!
//! A host deletes data only on proof: its own log, or a [`Departure`] from another host. Silence is
//! not proof.

use littleraft_core::{Identity, codec};
use minicbor::{Decode, Encode};

/// The fact that a data directory, or a whole cluster, no longer belongs to a group. It stays true,
/// so a late or repeated copy does no harm.
#[derive(Clone, Debug, Default, PartialEq, Encode, Decode)]
pub(crate) struct Departure {
    /// The cluster of that directory, if it had entered one.
    #[n(0)]
    pub(crate) cluster: Option<u64>,
    #[n(1)]
    pub(crate) directory_id: Option<u64>,
    /// What has happened to the cluster, unless it continues on other hosts.
    #[cbor(n(2), decode_with = "codec::optional")]
    pub(crate) end: Option<End>,
    /// The last known members, which may have a later departure.
    #[n(3)]
    pub(crate) addresses: Vec<String>,
    /// The earlier clusters of the group that have ended, whose members may still return.
    #[n(4)]
    pub(crate) predecessors: Option<Vec<u64>>,
}

/// The reason why a cluster has ended on all hosts.
#[derive(Clone, Copy, Debug, PartialEq, Encode, Decode)]
#[cbor(index_only)]
pub(crate) enum End {
    /// Its log has a committed deletion.
    #[n(0)]
    Deleted,
    /// An operator has restored the group, so its members move their data aside.
    #[n(1)]
    Restored,
}

/// What hosts send each other about a group, apart from the messages of its replicas.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
pub(crate) enum Notice {
    /// The replica with this identity, at this address, has no leader. A host that has a
    /// departure of the group replies with it.
    #[n(0)]
    Inquiry(#[n(0)] Identity, #[n(1)] String),
    #[n(1)]
    Departure(#[n(0)] Departure),
    /// The application is deleting the group, whose log may therefore use the reserved space.
    #[n(2)]
    Deletion,
}

impl Departure {
    /// Returns the departure of one directory from a cluster that continues.
    pub(crate) fn of(identity: Identity, addresses: Vec<String>) -> Self {
        let directory_id = Some(identity.directory_id);
        Self { cluster: identity.joined_cluster(), directory_id, addresses, ..Self::default() }
    }

    /// Keeps the ends that the `earlier` record has, because this one replaces it.
    pub(crate) fn inherit(&mut self, earlier: &Self) {
        let mut clusters: Vec<u64> = earlier.ended().chain(self.ended()).collect();
        clusters.retain(|cluster| !self.ends(*cluster));
        clusters.sort_unstable();
        clusters.dedup();
        self.predecessors = (!clusters.is_empty()).then_some(clusters);
    }

    /// Returns all clusters that have ended according to this record.
    pub(crate) fn ended(&self) -> impl Iterator<Item = u64> {
        let last = self.cluster.filter(|_| self.end.is_some());
        self.predecessors.iter().flatten().copied().chain(last)
    }

    /// Returns what this record means for a member of `cluster`.
    pub(crate) fn for_cluster(&self, cluster: u64) -> Self {
        if self.predecessors.iter().flatten().any(|ended| *ended == cluster) {
            Self { cluster: Some(cluster), end: Some(End::Restored), ..Self::default() }
        } else {
            self.clone()
        }
    }

    pub(crate) fn is_deletion(&self) -> bool {
        self.end == Some(End::Deleted)
    }

    pub(crate) fn ends(&self, cluster: u64) -> bool {
        self.end.is_some() && self.cluster == Some(cluster)
    }

    /// Returns whether this applies to a directory that has entered its cluster.
    pub(crate) fn covers(&self, identity: Identity) -> bool {
        self.cluster == Some(identity.cluster)
            && (self.end.is_some() || self.directory_id == Some(identity.directory_id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_record_is_readable_unless_its_end_is_unknown() {
        let decode = |end: u8| minicbor::decode::<Departure>(&[0x84, 1, 2, end, 0x81, 0x61, b'a']);
        let addresses = vec!["a".into()];
        let end = Some(End::Deleted);
        let expected = Departure {
            cluster: Some(1),
            directory_id: Some(2),
            end,
            addresses,
            predecessors: None,
        };
        assert_eq!(decode(0).unwrap(), expected);
        assert_eq!(decode(1).unwrap().end, Some(End::Restored));
        decode(2).unwrap_err();
    }
}

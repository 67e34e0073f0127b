//! Decides what a starting replica does. `docs/explanation/recovery.md` has a table of the cases.

use littleraft_core::{Identity, InstanceId, Member, Membership, ReplicaId, SnapshotMeta};
use littleraft_engine::error::StartError;
use littleraft_engine::identity::{canonical_address, cluster_id, token_hash};
use littleraft_engine::persisted_meta;
use littleraft_engine::raw::RawStateMachine;

use crate::peer::PeerReply;

/// Everything that the decision depends on.
#[derive(Clone, Copy, Debug)]
pub struct Facts<'a> {
    /// The replica's settings.
    pub settings: &'a Settings,
    /// The contents of its data directory.
    pub directory: Directory,
    /// The identity and the membership in its member file, if it has one.
    pub member_file: Option<(&'a Identity, &'a Membership)>,
    /// The replies of the peers that responded.
    pub peers: &'a [PeerReply],
}

/// The settings that identify a replica and its cluster.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The replica's id.
    pub id: ReplicaId,
    /// Its peer address.
    pub address: String,
    /// The cluster token.
    pub token: String,
    /// The initial members, or `None` if the replica is configured to join a running cluster.
    pub initial_members: Option<Vec<Member>>,
}

/// The contents of a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Directory {
    /// It has a log.
    Log,
    /// It has no log, but has the state of a durable state machine with this instance id.
    StateOnly(Option<InstanceId>),
    /// It has neither.
    Empty,
}

impl Directory {
    /// Classifies a directory by the identity that its storage has `stored`, and by its state.
    ///
    /// # Errors
    ///
    /// Fails if there is no log and the state is corrupt.
    pub fn of<M: RawStateMachine>(
        stored: Option<&Identity>,
        machine: &M,
    ) -> Result<Self, StartError> {
        if stored.is_some() {
            return Ok(Self::Log);
        }
        let (state, _) = persisted_meta(machine, &SnapshotMeta::default())?;
        Ok(match state.position.index {
            0 => Self::Empty,
            _ => Self::StateOnly(state.membership.instance),
        })
    }
}

/// What a starting replica does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Continue from the log.
    Resume,
    /// Start as an initial member of the configured cluster. If that cluster turns out to exist
    /// already, the Raft core requests re-admission.
    Bootstrap,
    /// Send a join request to the configured peers.
    Join,
    /// Start as a member of the cluster with this id, and wait for its leader. The replica never
    /// bootstraps a cluster.
    Rejoin(u64),
    /// Refuse to start, because the state belongs to another cluster.
    ForeignState,
    /// Refuse to start, because the member file describes another member.
    FormerMember,
}

/// Decides what a starting replica does.
pub fn decide(facts: &Facts<'_>) -> Decision {
    match (facts.directory, &facts.settings.initial_members) {
        (Directory::Log, _) => Decision::Resume,
        (Directory::StateOnly(None), _) => Decision::ForeignState,
        (Directory::StateOnly(Some(state)), _) => facts.with_state(state),
        (Directory::Empty, Some(initial_members)) => facts.empty_initial_member(initial_members),
        (Directory::Empty, None) => facts.empty_joining_member(),
    }
}

/// Returns whether an empty replica that was started for `cluster` belongs to another cluster,
/// according to peers that were unreachable at startup.
pub fn is_in_wrong_cluster(facts: &Facts<'_>, cluster: u64) -> bool {
    let mut others = facts.peers.iter().filter(|peer| peer.cluster != cluster);
    match decide(facts) {
        Decision::Rejoin(running) => others.any(|peer| peer.cluster == running),
        Decision::Join => others.any(|peer| peer.has_leader),
        Decision::Bootstrap => {
            others.any(|peer| peer.has_leader && Some(peer.cluster) == facts.configured_cluster())
        }
        _ => false,
    }
}

/// Returns a member of the original cluster, if the cluster with the membership `own` is a
/// duplicate that this replica bootstrapped after losing its disk.
///
/// The Raft core applies the same rule to messages, but receives none from an original that was
/// restored or recovered, because that cluster has another id.
pub fn original_of(
    own: &Membership,
    stored: &Identity,
    settings: &Settings,
    peers: &[PeerReply],
) -> Option<ReplicaId> {
    // The settings of a restarted replica need not list the initial members.
    let settings = &Settings {
        initial_members: Some(stored.initial_members.clone()),
        ..settings.clone()
    };
    let facts = Facts {
        settings,
        directory: Directory::Empty,
        member_file: None,
        peers,
    };
    let (instance, peer) = (own.instance?, facts.running_cluster()?);
    let has_bootstrapped = Some(instance.cluster) == facts.configured_cluster();
    let is_younger = instance.created > peer.instance?.created;
    let is_replaced = !facts
        .listed_in(&peer.members)?
        .matches_directory(stored.directory_id);
    // The other cluster has the same evidence against this one, unless it has more members.
    let is_mutual = own.members.len() >= peer.members.len();
    let original = peer.members.iter().find(|it| own.member(it.id).is_none())?;
    (has_bootstrapped && is_younger && is_replaced && !is_mutual).then_some(original.id)
}

impl Facts<'_> {
    /// Returns how an empty initial member enters its cluster, if a peer shows that it exists.
    /// Only a member that starts late keeps [`Decision::Bootstrap`], so that wiped members cannot
    /// bootstrap a cluster if that peer fails.
    pub(super) fn enter_existing_cluster(&self) -> Option<Decision> {
        let is_configured = |peer: &PeerReply| Some(peer.cluster) == self.configured_cluster();
        // The cluster may list this address under another id, which the application then adopts.
        let address = canonical_address(&self.settings.address);
        let is_here = |member: &Member| canonical_address(&member.address) == address;
        let peer = self.peers.iter().find(|peer| {
            if is_configured(peer) {
                peer.has_leader || peer.instance.is_some()
            } else {
                peer.has_leader && self.has_token_of(peer) && peer.members.iter().any(is_here)
            }
        })?;
        let own = self.listed_in(&peer.members);
        Some(match own {
            Some(own) if is_configured(peer) && own.directory_id.is_none() => Decision::Bootstrap,
            _ => Decision::Rejoin(peer.cluster),
        })
    }

    /// The state lacks the votes and the latest entries of the lost log, so this replica needs
    /// re-admission even if it was the only member.
    fn with_state(&self, state: InstanceId) -> Decision {
        let joins = self.settings.initial_members.is_none();
        let running = if joins {
            self.peers.iter().find(|peer| peer.instance.is_some())
        } else {
            self.running_cluster()
        };

        match running.and_then(|peer| peer.instance) {
            Some(instance) if instance != state => Decision::ForeignState,
            Some(_) if joins => Decision::Join,
            _ => Decision::Rejoin(state.cluster),
        }
    }

    fn empty_joining_member(&self) -> Decision {
        let file = self
            .member_file
            .filter(|(former, _)| former.replica == self.settings.id);
        let Some((former, membership)) = file else {
            return Decision::Join;
        };
        // A peer that has lost its disk too may have bootstrapped a duplicate of the cluster. The
        // duplicate of a restored cluster has another id, which is derived from that peer alone.
        let members = membership.members.chunks(1);
        let sole_ids = members.map(|sole| cluster_id(&self.settings.token, sole));
        let ids = Vec::from_iter(sole_ids.chain([former.cluster]));
        let is_duplicate =
            |peer: &PeerReply| ids.contains(&peer.cluster) && peer.instance != membership.instance;
        if self.peers.is_empty() || self.peers.iter().any(is_duplicate) {
            Decision::Rejoin(former.cluster)
        } else {
            Decision::Join
        }
    }

    fn empty_initial_member(&self, initial_members: &[Member]) -> Decision {
        let configured = self.configured_cluster();
        if let Some(peer) = self.running_cluster() {
            // An initial member that starts late has no earlier data directory, and can vote
            // immediately.
            let is_late = Some(peer.cluster) == configured && !self.is_bound_in(peer);
            return if is_late {
                Decision::Bootstrap
            } else {
                Decision::Rejoin(peer.cluster)
            };
        }
        let Some((former, membership)) = self.member_file else {
            let waiting = self.leaderless_cluster(initial_members);
            return waiting.map_or(Decision::Bootstrap, |peer| Decision::Rejoin(peer.cluster));
        };
        let is_initial = |member: &Member| initial_members.iter().any(|it| it.id == member.id);
        let is_reachable = self.listed_in(&membership.members).is_some()
            || self.peers.iter().any(|peer| peer.cluster == former.cluster);
        if Some(former.cluster) == configured && membership.members.iter().all(is_initial) {
            // A replica with a member file waits for all initial members, so the cluster is
            // bootstrapped again only if every member has lost its data.
            Decision::Bootstrap
        } else if former.replica == self.settings.id && is_reachable {
            Decision::Rejoin(former.cluster)
        } else {
            Decision::FormerMember
        }
    }

    /// Returns a peer whose cluster has a leader and lists this replica at its address.
    ///
    /// After a restore or a quorum-loss recovery, the settings still hash to the id of the old
    /// cluster, whose members may be running too. The new cluster takes precedence.
    fn running_cluster(&self) -> Option<&PeerReply> {
        let (configured, former) = (self.configured_cluster(), self.former_cluster());
        let is_ours = |peer: &&PeerReply| match Some(peer.cluster) {
            cluster if cluster == former => true,
            cluster if cluster == configured => former.is_none(),
            _ => self.has_token_of(peer),
        };
        let lists_us = |peer: &&PeerReply| self.listed_in(&peer.members).is_some();
        let with_leader = self.peers.iter().filter(|peer| peer.has_leader);
        let candidates = with_leader.filter(lists_us).filter(is_ours);
        candidates.max_by_key(|peer| {
            let cluster = Some(peer.cluster);
            (cluster != configured, cluster == former)
        })
    }

    /// Returns a peer whose cluster was restored or recovered, and may need this replica to elect a
    /// leader. For the configured cluster id, the Raft core prevents a second bootstrap instead.
    ///
    /// A peer that lacks one of the initial members may be left over from an abandoned cluster.
    fn leaderless_cluster(&self, initial_members: &[Member]) -> Option<&PeerReply> {
        let is_ours = |peer: &&PeerReply| {
            let is_listed = |initial: &Member| peer.members.iter().any(|it| it.id == initial.id);
            Some(peer.cluster) != self.configured_cluster()
                && self.has_token_of(peer)
                && self.is_bound_in(peer)
                && initial_members.iter().all(is_listed)
        };
        let candidates = self.peers.iter().filter(is_ours);
        candidates.max_by_key(|peer| peer.instance.map(|it| it.created))
    }

    /// Returns whether the configured token may be that of the peer's cluster. It may be if a
    /// member has the same token, or if none of the members that replied has a token.
    fn has_token_of(&self, peer: &PeerReply) -> bool {
        let members = self.peers.iter().filter(|it| it.cluster == peer.cluster);
        let hashes = Vec::from_iter(members.filter_map(|member| member.token_hash));
        hashes.is_empty() || hashes.contains(&token_hash(&self.settings.token))
    }

    /// Returns whether this replica has had a data directory in the peer's cluster.
    fn is_bound_in(&self, peer: &PeerReply) -> bool {
        let own = self.listed_in(&peer.members);
        own.is_some_and(|member| member.directory_id.is_some())
    }

    fn listed_in<'m>(&self, members: &'m [Member]) -> Option<&'m Member> {
        let Settings { id, address, .. } = self.settings;
        let own = members.iter().find(|member| member.id == *id);
        own.filter(|member| canonical_address(&member.address) == canonical_address(address))
    }

    fn configured_cluster(&self) -> Option<u64> {
        let initial_members = self.settings.initial_members.as_ref()?;
        Some(cluster_id(&self.settings.token, initial_members))
    }

    fn former_cluster(&self) -> Option<u64> {
        self.member_file.map(|(identity, _)| identity.cluster)
    }
}

#[cfg(test)]
mod tests;

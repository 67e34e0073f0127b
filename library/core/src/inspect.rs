//! Accessors and invariant checks.

use alloc::boxed::Box;
use core::time::Duration;

use crate::extensions::health::could_take_over;
use crate::figure2::leader::{Progress, reached_by_quorum};
use crate::figure2::server::ServerState;
use crate::message::{Body, Message, VoteKind};
use crate::{Config, Index, Instant, LogId, MemberId, Membership, Raft, Role, SnapshotMeta, State};

/// A follower that is in contact with its leader.
#[derive(Clone, Copy, Debug)]
pub struct Follower {
    /// The follower's id.
    pub id: MemberId,
    /// The highest index known to be replicated on the follower.
    pub match_index: u64,
    /// The time at which `match_index` last advanced or the follower reconnected.
    pub progress_at: Instant,
    /// The minimum index of the snapshot that the follower needs, if it needs one.
    pub needs_snapshot: Option<u64>,
    /// The number of bytes that the follower has stored of that snapshot.
    pub snapshot_bytes: u64,
    /// Whether the follower lacks entries, and has made no progress for five election timeouts.
    pub is_stalled: bool,
    /// Whether the follower could become the leader once it has caught up.
    pub is_eligible_to_lead: bool,
    /// When the oldest data in flight would arrive at the lowest supported bandwidth.
    pub transfer_until: Instant,
    /// The follower's effective election timeout.
    pub election_timeout: Duration,
}

impl Raft {
    /// Returns whether a message is meant for another cluster, replica or data directory.
    pub fn is_misdirected(&self, message: &Message) -> bool {
        let Config { cluster, id, .. } = self.server.config;
        (message.cluster, message.to) != (cluster, id) || message.from == id
    }

    /// Returns the configuration, with the current timeouts.
    pub fn config(&self) -> &Config {
        &self.server.config
    }

    /// Wraps `body` in this replica's envelope, for a message that the caller sends by itself.
    pub fn message(&self, to: MemberId, body: Body) -> Box<Message> {
        self.server.message(to, body)
    }

    /// Returns the effective election timeout, which is at least the configured one.
    pub fn election_timeout(&self) -> Duration {
        self.server.election_timeout()
    }

    /// Returns whether this replica is a voter with a running state machine and free disk space.
    pub fn is_eligible_to_lead(&self) -> bool {
        self.server.is_eligible_to_lead()
    }

    /// Returns the server state.
    pub fn state(&self) -> State {
        match &self.state {
            ServerState::Follower => State::Follower,
            ServerState::Candidate(candidate) => match candidate.request.kind {
                VoteKind::PreVote => State::PreCandidate,
                VoteKind::Vote | VoteKind::Transfer => State::Candidate,
            },
            ServerState::Leader(_) => State::Leader,
        }
    }

    /// Returns the current term.
    pub fn term(&self) -> u64 {
        self.server.current_term.0
    }

    /// Returns the leader of the current term, if it is known.
    pub fn leader(&self) -> Option<MemberId> {
        self.server.leader
    }

    /// Returns the membership in effect, which is the latest one in the log.
    pub fn membership(&self) -> &Membership {
        self.server.membership()
    }

    /// Returns the membership that was in effect at `index`, unless that has been compacted.
    pub fn membership_at(&self, index: u64) -> Option<&Membership> {
        let log = &self.server.log;
        (Index(index) >= log.base_index()).then(|| log.membership_at(Index(index)))
    }

    /// Returns the committed membership, and a position that a new member must not vote below.
    pub fn committed_membership(&self) -> SnapshotMeta {
        let mut committed = self.server.log.base_at(self.server.commit_index);
        // This replica may itself still lack the entries that were committed when it joined.
        committed.position = committed.position.max(self.lost_data.lost_up_to());
        committed
    }

    /// Returns whether the log lacks entries that were committed when this replica joined, or that
    /// it has acknowledged.
    pub fn lacks_entries(&self) -> bool {
        self.lost_data.lost_up_to() > self.server.log.last()
    }

    /// Returns whether this replica has a leader, and all entries that it knows to be committed.
    pub fn is_caught_up(&self) -> bool {
        let server = &self.server;
        server.leader.is_some()
            && !self.lacks_entries()
            && server.commit_index >= self.follower.leader_commit()
    }

    /// Returns the current membership if it is committed and no change is in progress.
    pub fn settled_membership(&self) -> Option<&Membership> {
        let is_committed = self.server.log.membership_index() <= self.server.commit_index;
        let newest = self.server.membership();
        (is_committed && !newest.is_joint()).then_some(newest)
    }

    /// Returns whether this data directory is a voter in both the committed and the latest
    /// membership, and neither of them changes its role.
    pub fn is_committed_voter(&self) -> bool {
        let server = &self.server;
        let votes = |membership: &Membership| {
            membership.members.iter().any(|own| {
                own.role == Some(Role::Voter)
                    && own.next_role == Some(Role::Voter)
                    && own.member_id() == server.config.id
                    && own.next_member_id() == server.config.id
            })
        };
        votes(server.log.membership_at(server.commit_index)) && votes(server.membership())
    }

    /// Returns the time of the last contact with the cluster.
    ///
    /// On a follower, this is the arrival time of the last message from the leader. On the leader,
    /// it is the send time of the latest requests that a quorum has acknowledged; the leader
    /// updates the value at each heartbeat. If there has been no contact yet, the result is the
    /// time at which the replica started or was elected.
    pub fn last_contact(&self) -> Instant {
        self.server.last_contact
    }

    /// Returns the followers that have responded within the last election timeout. The result is
    /// empty unless this replica is the leader.
    pub fn followers(&self) -> impl Iterator<Item = Follower> {
        let in_contact = self.peers().filter(|(_, peer)| peer.link.is_in_contact(&self.server));
        in_contact.map(|(&id, peer)| Follower {
            id,
            match_index: peer.match_index.0,
            progress_at: peer.link.progress_at(),
            needs_snapshot: peer.pipeline.needs_snapshot(&self.server).map(|index| index.0),
            snapshot_bytes: peer.pipeline.snapshot_bytes(),
            is_stalled: peer.match_index < self.server.log.last_index()
                && peer.link.is_stalled(&self.server),
            is_eligible_to_lead: could_take_over(&self.server, id, peer),
            transfer_until: peer.link.transfer_until(),
            election_timeout: peer.link.timeout(&self.server),
        })
    }

    /// Returns the process id of each follower that has responded in this leader's term.
    pub fn follower_processes(&self) -> impl Iterator<Item = u64> {
        self.peers().filter_map(|(_, peer)| peer.acknowledged.process())
    }

    fn peers(&self) -> impl Iterator<Item = (&MemberId, &Progress)> {
        let leader = match &self.state {
            ServerState::Leader(leader) => Some(leader),
            _ => None,
        };
        leader.into_iter().flat_map(|leader| &leader.peers)
    }

    /// Returns the commit index.
    pub fn commit_index(&self) -> u64 {
        self.server.commit_index.0
    }

    /// Returns the index of the last entry applied to the state machine.
    pub fn last_applied(&self) -> u64 {
        self.server.last_applied.0
    }

    /// Returns the index of the last entry that is durable on this replica.
    pub fn durable_index(&self) -> u64 {
        self.server.log.durable_index().0
    }

    /// Returns whether [`Input::Synced`](crate::Input::Synced) could lead to a message, a commit or
    /// an event. If not, and if all committed entries are durable, it may wait for the next input.
    pub fn awaits_sync(&self) -> bool {
        let server = &self.server;
        let last = server.log.last_index();
        let may_advance = || match &self.state {
            ServerState::Leader(leader) => {
                reached_by_quorum(server, &leader.peers, last, |peer| peer.match_index)
                    > server.commit_index
            }
            _ => self.follower.has_unacknowledged(last),
        };
        !server.disk.is_hard_state_durable() || server.log.durable_index() < last && may_advance()
    }

    /// Returns the position of the last log entry.
    pub fn last(&self) -> LogId {
        self.server.log.last()
    }

    /// Returns the position of the last entry included in the snapshot. The log starts after it.
    pub fn base(&self) -> LogId {
        self.server.log.base()
    }

    /// Returns the term of the entry at `index`, if the log contains it.
    pub fn term_at(&self, index: u64) -> Option<u64> {
        self.server.log.term_at(Index(index)).map(|term| term.0)
    }

    /// Checks the invariants that must hold between inputs.
    ///
    /// # Panics
    ///
    /// Panics if an invariant is violated.
    pub fn check_invariants(&self) {
        let server = &self.server;
        let base = server.log.base_index();
        let last = server.log.last_index();
        let committed = server.commit_index;
        let durable = server.log.durable_index();
        let applied = server.last_applied;
        assert!(base <= committed, "base {base} > committed {committed}");
        assert!(committed <= last, "committed {committed} > last {last}");
        assert!(base <= durable, "base {base} > durable {durable}");
        assert!(durable <= last, "durable {durable} > last {last}");
        assert!(applied <= committed, "applied {applied} > committed {committed}");
        if let ServerState::Leader(leader) = &self.state {
            assert_eq!(server.leader, Some(server.config.id));
            for (id, peer) in &leader.peers {
                let matched = peer.match_index;
                let next = peer.next_index;
                assert!(matched < next, "match index {matched} >= next index {next} of {id:?}");
                assert!(matched <= last, "match index {matched} of {id:?} > last {last}");
            }
        }
    }
}

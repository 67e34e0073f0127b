//! How the initial members create a cluster.
//!
//! The *founder* is the initial voter with the lowest id that is not a witness. It creates the
//! cluster once **all** initial members have replied to this process that they have no cluster and
//! the same settings. A majority would not do, because two wiped members out of three could then
//! bootstrap again while the third has all the data.
//!
//! The first membership lists the directories that replied. The others are accepted with their next
//! request, like any replica that a committed membership lists.
//!
//! A cluster that has grown may outlive its initial members, so its pings block a bootstrap too.

use std::time::Duration;

use littleraft_core::join::{JoinOutcome, JoinRejection, JoinRequest};
use littleraft_core::message::Ping;
use littleraft_core::{Instant, Member, MemberId, Membership, ReplicaId, Role};

use super::applicant::{Applicant, DiskContents};
use super::discovery::{Discovery, PEERS_MAX};
use crate::config::addresses::{is_local, is_same_address, is_valid_address, settings_hash};
use crate::config::join::JoinMode;
use crate::error::JoinCause;
use crate::runtime::time::{PING_DELAY, PING_INTERVAL};
use crate::storage::release::{Binary, set_initial_version};

/// How long a ping blocks a bootstrap.
const PING_LIFETIME: Duration = PING_INTERVAL.saturating_mul(5);

/// The cluster that a replica would bootstrap.
pub(super) struct Bootstrap {
    /// The initial members, which a joining or idle replica does not have.
    pub(super) members: Vec<Member>,
    pub(super) token_hash: Option<u64>,
    /// Whether the members came from a peer. They are not passed on, so that they can be corrected.
    is_adopted: bool,
    /// Until when the latest ping from an existing cluster blocks the bootstrap, and its source.
    existing: Option<(Instant, String)>,
    /// The time of the first attempt at a bootstrap with the current members.
    started_at: Option<Instant>,
}

impl Bootstrap {
    pub(super) fn new(Applicant { settings, data, .. }: &Applicant) -> Self {
        let (members, token_hash) = match data {
            DiskContents::Restored(first) => (first.members.clone(), Some(first.token_hash)),
            DiskContents::Corrupt(_) => (Vec::new(), settings.token_hash()),
            _ if settings.mode == JoinMode::Bootstrap && settings.cluster.is_none() => {
                (settings.members.clone(), settings.token_hash())
            }
            _ => (Vec::new(), settings.token_hash()),
        };
        Self { members, token_hash, is_adopted: false, existing: None, started_at: None }
    }

    pub(super) fn given_members(&self) -> &[Member] {
        if self.is_adopted { &[] } else { &self.members }
    }

    /// Handles a ping that was meant for the directory `to`.
    pub(super) fn handle_ping(&mut self, now: Instant, own: &Applicant, to: MemberId, ping: &Ping) {
        match own.data {
            // A restore abandons the existing cluster, but must not run beside it. A minority of
            // it has no leader, and the restored cluster itself lists this directory.
            DiskContents::Restored(_) if ping.is_caught_up && to != own.id => {
                self.existing = Some((now + PING_LIFETIME, ping.source.clone()));
                self.started_at = Some(now);
            }
            DiskContents::Restored(_) => {}
            _ if ping.settings_hash == self.settings_hash() => {
                let until = now + own.settings.interval_factor * PING_LIFETIME;
                self.existing = Some((until, ping.source.clone()));
            }
            _ => {}
        }
    }

    /// Gives an idle replica its initial members.
    pub(super) fn initialize(&mut self, own: &Applicant, members: Vec<Member>) {
        if own.is_idle() {
            self.set_members(members);
            self.is_adopted = false;
        }
    }

    /// Restarts the wait for pings if the members change, because only matching pings count.
    fn set_members(&mut self, members: Vec<Member>) {
        if members != self.members {
            self.members = members;
            self.started_at = None;
        }
    }

    /// Returns whether this replica's state may become the initial state of a cluster.
    pub(super) fn may_import(&self, own: &Applicant) -> bool {
        let is_undecided = own.is_idle() && self.members.is_empty();
        own.settings.imports && (is_undecided || self.is_founder(own))
    }

    /// Answers the request of another replica that has not entered a cluster.
    pub(super) fn answer(
        &mut self,
        now: Instant,
        own: &Applicant,
        peers: &Discovery,
        request: &JoinRequest,
    ) -> JoinOutcome {
        if let DiskContents::Corrupt(_) = own.data {
            return JoinOutcome::Rejected(JoinRejection::Repairing);
        }
        if !self.adopt(own, request) {
            return JoinOutcome::Rejected(JoinRejection::OtherSettings);
        }
        // A replica that a new cluster would deprive of its state must not count as empty.
        let has_state = matches!(own.data, DiskContents::StateOnly(_) | DiskContents::Unreplicated);
        if has_state && !(own.settings.imports && self.is_founder(own)) {
            return JoinOutcome::Rejected(JoinRejection::NotReady);
        }
        let binary = own.binary();
        let is_ready = !self.members.is_empty()
            && self.check_ready(now, own, peers).is_ok()
            && binary.is_some();
        JoinOutcome::NoCluster {
            settings_hash: is_ready.then(|| self.settings_hash()),
            initial_state: self.initial_state(own),
            state_machine_version: binary.map(|binary| binary.version),
            release: binary.map(|binary| binary.release),
        }
    }

    /// Makes an idle replica adopt initial members that include it. Returns `false` if they name
    /// its id, but don't match its settings.
    fn adopt(&mut self, own: &Applicant, request: &JoinRequest) -> bool {
        let members = &request.initial_members;
        if !own.is_idle() || !self.given_members().is_empty() {
            return true;
        }
        let Some(listed) = members.iter().find(|member| member.id == own.id.replica) else {
            return true;
        };
        let is_acceptable = request.token_hash == self.token_hash
            && listed.witness == own.is_witness
            && is_same_address(&listed.address, &own.settings.address)
            && members.len() <= PEERS_MAX
            && members.iter().all(|member| is_valid_address(&member.address));
        if is_acceptable {
            self.set_members(members.clone());
            self.is_adopted = true;
        }
        is_acceptable
    }

    /// Returns the first membership if this replica may create the cluster now, and the reason why
    /// it must wait otherwise. Returns `None` if it has no initial members.
    pub(super) fn try_bootstrap(
        &mut self,
        now: Instant,
        own: &Applicant,
        peers: &Discovery,
    ) -> Option<Result<Membership, JoinCause>> {
        let founder = self.founder()?;
        let first = self.first_membership(own, peers).map_err(|error| match error {
            // Prefer this replica's own reason, because the peer may be blocked by the same one.
            JoinCause::Rejected { reason: JoinRejection::NotReady, .. } => {
                self.check_ready(now, own, peers).err().unwrap_or(error)
            }
            JoinCause::MissingMembers(_) => self.check_pings(now).err().unwrap_or(error),
            _ if matches!(own.data, DiskContents::Restored(_)) => {
                self.blocked_by(now).map_or(error, JoinCause::Predecessor)
            }
            _ => error,
        });
        Some(first.and_then(|first| {
            self.check_ready(now, own, peers)?;
            if founder != own.id.replica {
                return Err(JoinCause::MissingMembers(vec![founder]));
            }
            Ok(first)
        }))
    }

    /// Returns the initial members with their directories, if all agree. It has no cluster id yet.
    fn first_membership(
        &self,
        own: &Applicant,
        peers: &Discovery,
    ) -> Result<Membership, JoinCause> {
        let mut members = Vec::new();
        let mut missing = Vec::new();
        for member in &self.members {
            let directory_id = self.directory_of(member.id, own, peers)?;
            if directory_id.is_none() {
                missing.push(member.id);
            }
            let new = if is_learner(member) { Member::learner } else { Member::voter };
            let new = new(member.id, &member.address);
            members.push(Member { directory_id, witness: member.witness, ..new });
        }
        if !missing.is_empty() {
            return Err(if let DiskContents::Restored(_) = own.data {
                JoinCause::IncompleteRestore(missing)
            } else {
                JoinCause::MissingMembers(missing)
            });
        }
        let mut first = Membership {
            token_hash: self.token_hash.unwrap_or(0),
            settings_hash: self.initial_state(own).unwrap_or(self.settings_hash()),
            ..Membership::initial(members)
        };
        let not_ready = JoinCause::Rejected { by: own.id.replica, reason: JoinRejection::NotReady };
        let binary = own.binary().ok_or(not_ready)?;
        set_initial_version(&mut first, self.initial_version(own, binary, peers));
        first.min_release = first.min_release.max(self.initial_release(own, binary, peers));
        Ok(first)
    }

    /// Returns the lowest release of the initial members, unless one of them announces none.
    fn initial_release(
        &self,
        own: &Applicant,
        binary: Binary,
        peers: &Discovery,
    ) -> Option<(u32, u32)> {
        let release_of = |id| match peers.replies.get(&id).map(|reply| &reply.outcome) {
            _ if id == own.id.replica => Some(binary.release),
            Some(JoinOutcome::NoCluster { release, .. }) => *release,
            _ => None,
        };
        self.members.iter().map(|member| release_of(member.id)).min()?
    }

    /// Returns the state machine version of the backup if it has one, and otherwise the lowest
    /// version of the initial members.
    fn initial_version(&self, own: &Applicant, binary: Binary, peers: &Discovery) -> u32 {
        if let DiskContents::Restored(first) = &own.data
            && let Some(version) = first.state_machine_version
        {
            return version;
        }
        let others = self.members.iter().filter(|member| member.id != own.id.replica);
        let versions =
            others.map(|member| match peers.replies.get(&member.id).map(|reply| &reply.outcome) {
                Some(JoinOutcome::NoCluster { state_machine_version: Some(version), .. }) => {
                    *version
                }
                _ => 0,
            });
        versions.fold(binary.version, u32::min)
    }

    /// Returns the directory id of an initial member, or `None` if it has not replied.
    fn directory_of(
        &self,
        id: ReplicaId,
        own: &Applicant,
        peers: &Discovery,
    ) -> Result<Option<u64>, JoinCause> {
        if id == own.id.replica {
            return Ok(Some(own.id.directory_id));
        }
        let Some(reply) = peers.replies.get(&id) else {
            return Ok(None);
        };
        // The founder supplies the initial state, so each other member must expect either the same
        // state or none.
        let is_compatible = |state: Option<u64>| {
            !self.is_founder(own) || state.is_none() || state == self.initial_state(own)
        };
        let reason = match reply.outcome {
            JoinOutcome::NoCluster { settings_hash: Some(hash), initial_state, .. } => {
                if hash == self.settings_hash() && is_compatible(initial_state) {
                    return Ok(Some(reply.directory_id));
                }
                JoinRejection::OtherSettings
            }
            // The usual hint to recover that member would undo the restore.
            JoinOutcome::Rejected(JoinRejection::NoLeader)
                if matches!(own.data, DiskContents::Restored(_)) =>
            {
                return Err(JoinCause::EarlierRestore(id));
            }
            JoinOutcome::Rejected(ref reason) => reason.clone(),
            _ => JoinRejection::NotReady,
        };
        Err(JoinCause::Rejected { by: id, reason })
    }

    /// Checks that a new cluster would not hide any existing data.
    fn check_ready(
        &mut self,
        now: Instant,
        own: &Applicant,
        peers: &Discovery,
    ) -> Result<(), JoinCause> {
        match own.data {
            DiskContents::Restored(_) => return self.check_no_predecessor(now, own),
            DiskContents::StateOnly(_) if !self.may_import(own) => {
                return Err(JoinCause::StateWithoutLog);
            }
            DiskContents::Unreplicated if !self.may_import(own) => {
                return Err(JoinCause::ExistingState);
            }
            _ => {}
        }
        peers.check_former_members(own.id.replica)?;
        self.check_pings(now)
    }

    /// Identifies the backup or the import that this replica expects the cluster to start with.
    fn initial_state(&self, own: &Applicant) -> Option<u64> {
        match &own.data {
            DiskContents::Restored(first) => Some(first.settings_hash),
            _ => own.settings.imports.then(|| self.settings_hash()),
        }
    }

    pub(super) fn is_founder(&self, own: &Applicant) -> bool {
        self.founder() == Some(own.id.replica)
    }

    /// Checks that no cluster with the same settings is running, as far as pings show.
    fn check_pings(&mut self, now: Instant) -> Result<(), JoinCause> {
        let waited = now - *self.started_at.get_or_insert(now);
        match (self.blocked_by(now), &self.members[..]) {
            (Some(source), _) => Err(JoinCause::ExistingCluster(source)),
            (_, [sole]) if waited < PING_DELAY && !is_local(&sole.address) => {
                Err(JoinCause::AwaitingPings)
            }
            _ => Ok(()),
        }
    }

    /// Checks that no working cluster lists this restored replica, as far as pings show.
    fn check_no_predecessor(&mut self, now: Instant, own: &Applicant) -> Result<(), JoinCause> {
        let waited = now - *self.started_at.get_or_insert(now);
        match self.blocked_by(now) {
            Some(source) => Err(JoinCause::Predecessor(source)),
            None if waited < own.settings.interval_factor * PING_DELAY => {
                Err(JoinCause::AwaitingPings)
            }
            None => Ok(()),
        }
    }

    /// Returns the source of a recent ping that blocks the bootstrap.
    fn blocked_by(&self, now: Instant) -> Option<String> {
        let (until, source) = self.existing.as_ref()?;
        (now < *until).then(|| source.clone())
    }

    fn settings_hash(&self) -> u64 {
        settings_hash(self.token_hash.unwrap_or(0), &self.members)
    }

    fn founder(&self) -> Option<ReplicaId> {
        let voters = self.members.iter().filter(|member| !member.witness && !is_learner(member));
        voters.map(|member| member.id).min()
    }
}

/// Only a restore has initial members that are learners.
fn is_learner(member: &Member) -> bool {
    member.role == Some(Role::Learner)
}

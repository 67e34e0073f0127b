//! The settings with which a replica finds its cluster.

use littleraft_core::{Change, Member, MemberId, Membership, ReplicaId};

use crate::config::addresses::{
    address_hash, is_local, is_same_address, settings_hash, token_hash,
};
use crate::error::StartError;

/// The settings with which a replica finds its cluster.
#[derive(Clone)]
pub(crate) struct JoinSettings {
    /// The replica's id.
    pub id: ReplicaId,
    /// Its peer address.
    pub address: String,
    /// The cluster token.
    pub token: String,
    /// What the replica may do if no cluster lists it.
    pub mode: JoinMode,
    /// The configured members.
    pub members: Vec<Member>,
    /// Further addresses of members.
    pub join_at: Vec<String>,
    /// The only cluster that the replica may join.
    pub cluster: Option<u64>,
    /// Whether the founder's existing state becomes the initial state of the cluster.
    pub imports: bool,
    /// Whether a sole initial member may admit others, although that risks a second cluster.
    pub allows_growth_from_one: bool,
    /// Whether `initialize` may correct the configured members, as a group's second `create` does.
    pub may_correct_members: bool,
    /// The factor by which pings and repeated join requests are less frequent than usual.
    pub interval_factor: u32,
    /// The size limit of an initial state that is not imported, in bytes.
    pub max_initial_state_bytes: usize,
}

/// What a replica may do if no cluster lists it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JoinMode {
    /// Bootstrap a cluster with the configured members.
    Bootstrap,
    /// Add itself to the cluster at the configured addresses.
    Join,
    /// Wait to be given the initial members, or to be added.
    Idle,
}

impl JoinSettings {
    /// Returns the hash of the token, unless the replica joins without one.
    pub(crate) fn token_hash(&self) -> Option<u64> {
        let is_omitted = self.mode == JoinMode::Join && self.token.is_empty();
        (!is_omitted).then(|| token_hash(&self.token))
    }

    /// Returns whether the cluster must not grow, because these settings would bootstrap another
    /// one after a loss of the volume.
    pub(crate) fn forbids_growth(&self) -> bool {
        let is_alone = matches!(&self.members[..], [sole] if !is_local(&sole.address));
        let may_bootstrap = self.mode == JoinMode::Bootstrap && self.cluster.is_none();
        is_alone && may_bootstrap && !self.allows_growth_from_one
    }

    /// Returns the configured addresses of other hosts.
    pub(crate) fn peers(&self) -> impl Iterator<Item = &String> {
        let others = self.members.iter().filter(|member| member.id != self.id);
        let addresses = others.map(|member| &member.address).chain(&self.join_at);
        addresses.filter(|address| !is_same_address(address, &self.address))
    }

    /// Returns whether a cluster was bootstrapped with these settings, or lists another host that
    /// they name. A replica that waits to be found, without naming any host, accepts any cluster.
    pub(crate) fn is_related(&self, initial_settings: u64, address_hashes: &[u64]) -> bool {
        let is_listed = |peer: &String| address_hashes.contains(&address_hash(peer));
        self.peers().any(is_listed)
            || match self.mode {
                JoinMode::Bootstrap => {
                    initial_settings == settings_hash(token_hash(&self.token), &self.members)
                }
                JoinMode::Join | JoinMode::Idle => {
                    self.join_at.is_empty() && self.peers().next().is_none()
                }
            }
    }

    /// Checks that the replica may use data of the cluster `stored`.
    ///
    /// # Errors
    ///
    /// Fails if another cluster is configured.
    pub(crate) fn check_cluster(&self, stored: u64) -> Result<(), StartError> {
        match self.cluster {
            Some(configured) if configured != stored => Err(StartError::Config(format!(
                "the data directory belongs to cluster {stored:x}, but `cluster_id` is \
                 {configured:x}; check the directory, or update `cluster_id` after `recover` or \
                 a restore"
            ))),
            _ => Ok(()),
        }
    }

    /// Returns whether neither the membership nor the settings name any replica but `id`.
    fn is_alone(&self, id: MemberId, stored: &Membership) -> bool {
        stored.members.len() == 1 && stored.ids().eq([id]) && self.peers().next().is_none()
    }

    /// Returns the change that records the new address of a member that is alone.
    pub(crate) fn change_to_record(&self, id: MemberId, stored: &Membership) -> Option<Change> {
        let own = stored.members.first().filter(|_| self.is_alone(id, stored))?;
        let address = if self.address.is_empty() { &own.address } else { &self.address };
        let token_hash = stored.token_hash;
        // If the settings are still the initial ones, an operator has set the recorded address.
        let is_unchanged =
            stored.settings_hash == settings_hash(token_hash, &[Member::voter(self.id, address)]);
        if is_unchanged || is_same_address(address, &own.address) {
            return None;
        }
        let hash = self.next_settings_hash(token_hash, stored);
        Some(Change::SetSettings(self.id, address.clone(), token_hash, hash))
    }

    /// Returns whether a member that is alone has a new token. It may then be a copy, which must
    /// not receive the messages for the original.
    pub(crate) fn has_new_token(&self, id: MemberId, stored: &Membership) -> bool {
        self.is_alone(id, stored) && self.has_other_token(stored)
    }

    fn has_other_token(&self, stored: &Membership) -> bool {
        self.token_hash().is_some_and(|hash| hash != stored.token_hash)
    }

    /// Returns the membership with which such a member becomes the new `cluster`.
    pub(crate) fn separated(&self, stored: &Membership, cluster: u64) -> Membership {
        let token_hash = token_hash(&self.token);
        let mut members = stored.members.clone();
        if !self.address.is_empty() {
            members[0].address.clone_from(&self.address);
        }
        Membership {
            version: stored.version + 1,
            members,
            cluster,
            token_hash,
            settings_hash: self.next_settings_hash(token_hash, stored),
            ..stored.clone()
        }
    }

    /// The cluster must block another bootstrap with the new settings. A restored or recovered one
    /// keeps its hash, because the abandoned cluster would otherwise stop it as a duplicate.
    fn next_settings_hash(&self, token_hash: u64, stored: &Membership) -> u64 {
        let is_initial = stored.settings_hash == settings_hash(stored.token_hash, &stored.members);
        if is_initial { settings_hash(token_hash, &self.members) } else { stored.settings_hash }
    }

    /// Compares the settings with the membership in the data directory `id`, and returns a warning
    /// for each one that has no effect.
    ///
    /// # Errors
    ///
    /// Fails if both the token and the address differ, as on a copy in another deployment, unless
    /// the member is alone.
    pub(crate) fn check_membership(
        &self,
        id: MemberId,
        stored: &Membership,
    ) -> Result<Vec<&'static str>, StartError> {
        let mut warnings = Vec::new();
        if self.has_other_token(stored) && !self.is_alone(id, stored) {
            let own = stored.member(self.id).filter(|_| stored.contains(id));
            if let Some(own) = own.filter(|own| !is_same_address(&own.address, &self.address)) {
                return Err(StartError::Config(format!(
                    "the data directory belongs to the member at {} of a cluster with another \
                     token; if this is that member, configure its token; to copy a cluster, \
                     restore a backup instead",
                    own.address
                )));
            }
            warnings.push(
                "the configured cluster token differs from the cluster's, so this member would not \
                 rejoin after a disk loss; configure the token with which the cluster was \
                 bootstrapped or restored",
            );
        }
        if stored.members.len() > 1 && self.forbids_growth() {
            warnings.push(
                "the cluster has grown, but `members` lists only this replica, which could thus \
                 bootstrap a second cluster after losing its volume; list all members, or use \
                 `join`",
            );
        }
        if stored.members.len() == 1 && stored.contains(id) && self.peers().next().is_some() {
            warnings.push(
                "the settings name other members, but the data directory has a cluster of one, so \
                 this replica runs alone; after a restore or a recovery, add the other members; if \
                 that cluster was only a trial, move the directory aside",
            );
        }
        Ok(warnings)
    }
}

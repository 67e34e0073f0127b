//! Bootstrap and joining: how a starting replica determines its cluster.
//!
//! A replica that has a log belongs to the cluster that the log names. Any other replica cannot
//! tell from its own disk whether it is new or has lost its data, so it takes these steps, which
//! [`Bootstrap::decide`] and [`Bootstrap::identify`] combine:
//!
//! 1. If it may have been a member before, it queries the peers that it knows (`discovery.rs`).
//! 2. A pure function of the replies decides whether it bootstraps a cluster, joins one, rejoins
//!    the one that it was a member of, or refuses to start (`decision/`).
//! 3. To join, it sends a request to any member ([`Host::join`](crate::Host::join)). That member
//!    checks the token, and proposes to add a learner. The reply is the cluster id.
//! 4. It creates a log with that cluster id and a random *directory id*.
//!
//! The Raft core does the rest. When the new member first replies, the leader *binds* it, by
//! recording its directory id in the membership. The leader then sends the log or a snapshot, and
//! promotes the learner once it has caught up. A member that is bound to an earlier directory no
//! longer has the record of its votes, so it is first demoted and re-admitted.
//!
//! The *cluster id* is a hash of the token and the initial members. Members that have all lost
//! their data could bootstrap it again, so the first leader also commits a random *instance id*.
//!
//! An *idle* replica takes these steps only once it is initialized, or once a member that lists it
//! has pinged it ([`Bootstrap::is_invited_by`]).
//!
//! Peers may have been down in step 1, so a running replica repeats the check
//! ([`Bootstrap::check_cluster`]).

mod decision;
mod discovery;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use littleraft_core::{Config, Identity, Member};
use littleraft_engine::error::StartError;
use littleraft_engine::event::Event;
use littleraft_engine::identity::{canonical_address, cluster_id, is_bootstrapped_by, token_hash};

use self::decision::{Decision, decide};
pub use self::decision::{Directory, Settings};
pub use self::discovery::ForeignPeers;
use crate::peer::PeerReply;
use crate::repair::{MemberFile, Repairer};

/// How long a sole initial member listens for members that have joined since its first start.
const LISTEN_TIME: Duration = Duration::from_secs(3);
/// A bootstrap timeout of 100 years, which never expires in practice.
const WAIT_FOREVER: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

/// Returns the reason why no new cluster may be bootstrapped, if there is one.
pub type BootstrapCheck = Arc<dyn Fn() -> Result<(), String> + Send + Sync>;

/// The settings with which a replica finds its cluster.
#[derive(Clone)]
pub struct Bootstrap {
    /// The replica and its configured cluster.
    pub settings: Settings,
    /// The configured members, including this replica.
    pub members: Vec<Member>,
    /// The address that this replica advertises instead of its recorded one.
    pub advertised: Option<String>,
    /// The configured addresses of other members.
    pub addresses: Vec<String>,
    /// Whether a replica without a cluster waits to be initialized or added.
    pub is_idle: bool,
    /// Whether a sole initial member keeps the existing state of its state machine.
    pub imports: bool,
    /// Whether a member that has lost its data rejoins by itself.
    pub is_self_healing: bool,
    /// How long an initial member waits for the others before a majority bootstraps a cluster.
    pub wait_for_members: Duration,
    /// Whether an initial member waits for all others before it bootstraps a cluster.
    pub waits_for_all: bool,
    /// The application's condition for bootstrapping a new cluster.
    pub check: Option<BootstrapCheck>,
    /// The members of other clusters that have pinged this replica.
    pub foreign_peers: ForeignPeers,
}

/// What a starting replica has found on its own disk.
pub(crate) struct Stored {
    pub(crate) identity: Option<Identity>,
    pub(crate) directory: Directory,
    pub(crate) file: Option<MemberFile>,
}

impl Bootstrap {
    /// Decides what the replica does, or returns the reason why it must not bootstrap a cluster.
    pub(crate) fn decide(&self, stored: &Stored, peers: &[PeerReply]) -> Result<Decision, String> {
        let facts = self.facts(stored.directory, stored.file.as_ref(), peers);
        match (decide(&facts), &self.check) {
            (Decision::Bootstrap, Some(check)) => match facts.enter_existing_cluster() {
                Some(decision) => Ok(decision),
                None => check().map(|()| Decision::Bootstrap),
            },
            (decision, _) => Ok(decision),
        }
    }

    /// Returns the identity to open the storage with. `join` sends a join request. A member that
    /// has lost its member file gets a new one from the replies of its `peers`.
    pub(crate) fn identify(
        &self,
        decision: Decision,
        stored: &mut Stored,
        peers: &[PeerReply],
        repairer: Option<&Repairer>,
        directory_id: u64,
        join: impl FnOnce() -> Result<u64, StartError>,
    ) -> Result<Identity, StartError> {
        let path = stored
            .file
            .as_ref()
            .and(repairer)
            .map(Repairer::member_file_path);
        let (cluster, initial_members) = match decision {
            Decision::Resume | Decision::Bootstrap => {
                self.configured_cluster(stored.identity.clone())
            }
            Decision::Join => (join()?, Vec::new()),
            Decision::Rejoin(cluster) => (cluster, Vec::new()),
            Decision::ForeignState => return Err(StartError::ForeignState),
            Decision::FormerMember => {
                let (file, member_file) = stored
                    .file
                    .take()
                    .zip(path)
                    .expect("member file should exist");
                let (id, cluster) = (file.identity.replica, file.identity.cluster);
                return Err(StartError::FormerMember {
                    id,
                    cluster,
                    member_file,
                });
            }
        };
        let identity = Identity {
            cluster,
            replica: self.settings.id,
            directory_id,
            initial_members,
            incarnation: 0,
        };
        if let Decision::Rejoin(_) = decision {
            self.report_rejoin(cluster, stored.directory, peers, path);
            stored.file = stored
                .file
                .take()
                .or_else(|| MemberFile::from_peers(&identity, peers));
        }
        Ok(identity)
    }

    /// Returns the cluster id and the initial members, which the storage checks against the
    /// `stored` identity. Equivalent addresses are returned exactly as they were stored.
    fn configured_cluster(&self, stored: Option<Identity>) -> (u64, Vec<Member>) {
        let token = &self.settings.token;
        let members = self.settings.initial_members.clone().unwrap_or_default();
        match stored {
            Some(stored) if self.joins() || stored.initial_members.is_empty() => {
                (stored.cluster, Vec::new())
            }
            Some(stored) if is_bootstrapped_by(&stored, token, &members) => {
                (stored.cluster, stored.initial_members)
            }
            _ => (cluster_id(token, &members), members),
        }
    }

    /// Returns the configuration of the Raft core, with default limits and timeouts.
    pub(crate) fn config(&self, identity: &Identity) -> Config {
        let mut config = Config::new(identity);
        config.token_hash = self.token_hash();
        config.is_restored =
            identity.cluster != cluster_id(&self.settings.token, &identity.initial_members);
        config.requests_readmission = self.is_self_healing;
        config.bootstrap_wait = match (self.waits_for_all, identity.initial_members.len()) {
            (true, 1) => LISTEN_TIME,
            (true, _) => WAIT_FOREVER,
            (false, 0 | 1) => config.bootstrap_wait,
            (false, _) => self.wait_for_members,
        };
        config
    }

    /// Returns the members that the engine contacts until it has a membership. After a quorum-loss
    /// recovery or a restore, the configured ones belong to the old cluster.
    pub(crate) fn first_contacts(&self, identity: &Identity, is_recovered: bool) -> Vec<Member> {
        let (id, cluster) = (identity.replica, identity.cluster);
        if is_recovered && self.members != identity.initial_members {
            tracing::warn!(
                "replica {id} belongs to cluster {cluster:016x}, which was recovered or restored; \
                 ignoring the configured members in favor of the stored membership"
            );
        }
        let members = self.members.iter().cloned();
        members.filter(|it| !is_recovered || it.id == id).collect()
    }

    /// Returns the hash of the token, unless the replica joins without one.
    pub fn token_hash(&self) -> Option<u64> {
        let token = &self.settings.token;
        (!self.joins() || !token.is_empty()).then(|| token_hash(token))
    }

    /// Returns a warning if the hash of the cluster's token differs from the configured one, for
    /// example because the token was omitted in a restore.
    pub(crate) fn token_warning(&self, of_cluster: Option<u64>) -> Option<Event> {
        let text = "the configured cluster token differs from the cluster's, so this member would \
                    not rejoin after a disk loss; configure the token with which the cluster was \
                    bootstrapped or restored";
        (self.token_hash()? != of_cluster?).then(|| Event::Warning(text.into()))
    }

    /// Returns whether an idle replica accepts the cluster of `peer`.
    pub fn is_invited_by(&self, peer: &PeerReply) -> bool {
        let Settings {
            id, address, token, ..
        } = &self.settings;
        let is_own = |member: &Member| {
            member.id == *id && canonical_address(&member.address) == canonical_address(address)
        };
        peer.has_leader
            && peer.token_hash == Some(token_hash(token))
            && peer.members.iter().any(is_own)
    }

    /// A replica with a member file has lost its data, and rejoins its cluster instead.
    pub(crate) fn is_idle_with(&self, stored: &Stored) -> bool {
        let is_own = |file: &MemberFile| file.identity.replica == self.settings.id;
        self.is_idle
            && stored.directory == Directory::Empty
            && !stored.file.as_ref().is_some_and(is_own)
    }

    pub(crate) fn may_import(&self) -> bool {
        self.imports
            && self
                .settings
                .initial_members
                .as_ref()
                .is_some_and(|it| it.len() == 1)
    }

    /// Returns the token hash for an import. An interrupted import is repeated at the next start,
    /// when the replica is no longer idle, so only the storage can tell whether one is due.
    pub(crate) fn import_token(&self) -> Option<u64> {
        self.imports.then(|| token_hash(&self.settings.token))
    }

    /// Returns how long to listen for members before an import. Afterward, the replica has a log,
    /// so the Raft core does not listen.
    pub(crate) fn listen_time(&self, stored: &Stored) -> Option<Duration> {
        let is_new = stored.directory == Directory::Empty;
        (is_new && self.waits_for_all && self.may_import()).then_some(LISTEN_TIME)
    }

    fn joins(&self) -> bool {
        self.settings.initial_members.is_none()
    }

    fn report_rejoin(
        &self,
        cluster: u64,
        directory: Directory,
        peers: &[PeerReply],
        member_file: Option<PathBuf>,
    ) {
        let text = format!("this member has no log, and is rejoining cluster {cluster:016x}");
        // A joining member rejoins only if its peers are down or belong to a duplicate.
        let is_running = |peer: &PeerReply| peer.cluster == cluster && peer.has_leader;
        let hint = match member_file {
            _ if !self.joins() && peers.iter().any(is_running) => String::new(),
            Some(path) => format!(
                "; waiting for the other members; to bootstrap a new, empty cluster instead, \
                 delete the data directory and {}",
                path.display()
            ),
            None if directory == Directory::Empty => {
                "; waiting for the other members; to bootstrap a new, \
                empty cluster instead, stop them and delete the data directory"
                    .into()
            }
            None => "; waiting for the other members; if there are none, stop this member and \
                     recover the cluster from its state"
                .into(),
        };
        tracing::warn!(id = %self.settings.id, "{text}{hint}");
    }
}

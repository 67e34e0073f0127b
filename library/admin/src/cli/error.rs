//! The errors of the subcommands.

use std::io;
use std::path::PathBuf;

use crate::http::RequestError;
use crate::offline;

/// The reason why a [`Command`](super::Command) has failed. Print it, and exit with a failure.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct CommandError(pub(super) Error);

/// The cause of a [`CommandError`].
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    /// No endpoint was given.
    #[error("no endpoint is known; set --endpoints or LITTLE_RAFT_ENDPOINTS")]
    NoEndpoints,
    /// No endpoint has returned its status, for these reasons.
    #[error(
        "no replica has returned its status ({}); check the admin addresses and the credentials",
        .0.join(", ")
    )]
    Unreachable(Vec<String>),
    /// All known hosts are healthy, but other endpoints have not responded, for these reasons.
    #[error(
        "some endpoints do not respond ({}); if their hosts were replaced, remove them from \
         --endpoints",
        .0.join(", ")
    )]
    SilentEndpoints(Vec<String>),
    /// These two endpoints belong to different clusters, each of which has a leader.
    #[error(
        "{0} and {1} belong to different clusters; nothing was changed; run `status` with each as the only endpoint"
    )]
    SeveralClusters(String, String),
    /// The command needs a group, because the endpoints belong to hosts with groups.
    #[error("the host runs many groups; select one with --group")]
    NoGroup,
    /// The command needs hosts with groups.
    #[error("the endpoints belong to single replicas, which have no groups")]
    NoHosts,
    /// No host that responds has this group.
    #[error("no host that responds has group {0}; `groups` lists those that exist")]
    UnknownGroup(u64),
    /// No host has returned the status of this group, for these reasons.
    #[error("group {0} does not run on any of its hosts ({reasons})", reasons = .1.join(", "))]
    GroupNotRunning(u64, Vec<String>),
    /// This group was deleted, but these hosts have not confirmed that they have no successor.
    #[error(
        "group {0} was deleted, but may have been restored on a host that does not respond ({hosts})",
        hosts = .1.join(", ")
    )]
    MaybeRestored(u64, Vec<String>),
    /// A backup of all groups may lack some of them, for these reasons.
    #[error("the backup may lack groups, but can restore the others ({})", .0.join("; "))]
    IncompleteBackup(Vec<String>),
    /// `drain` was given several endpoints, or that of a single replica.
    #[error("`drain` needs exactly one endpoint, that of a host with groups; set --endpoints")]
    NotOneHost,
    /// A request to this host has failed.
    #[error("host {0}: {1}")]
    Host(u64, RequestError),
    /// A request has failed.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The response to a change was lost, for this reason.
    #[error("the request may or may not take effect; {0}")]
    Unknown(String),
    /// The transfer of a backup has ended early.
    #[error("the download is incomplete ({0}); see the replica's log")]
    Download(RequestError),
    /// `status` has found unhealthy replicas.
    #[error("only {healthy} of {total} replicas are healthy")]
    Unhealthy {
        /// The number of healthy members.
        healthy: usize,
        /// The number of members.
        total: usize,
    },
    /// `status` has found these problems, one for each unhealthy host.
    #[error("{}", .0.join("; "))]
    UnhealthyHosts(Vec<String>),
    /// A backup is unreadable, truncated or corrupt.
    #[error("cannot use the backup {}: {source}; nothing was changed", path.display())]
    Backup {
        /// The file.
        path: PathBuf,
        /// The reason.
        source: io::Error,
    },
    /// A restore or a recovery is not possible.
    #[error(transparent)]
    Recover(#[from] offline::Error),
    /// A file, the state machine or the output has failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

//! The settings of a host.

use std::path::PathBuf;
use std::thread;

use littleraft::config::Tls;
use littleraft::internal::is_tcp_address;
use littleraft_core::join::is_wildcard;

use crate::error::Error;

/// The settings that all groups of a host share. Those of a single group are in its
/// [`Builder`](littleraft::Builder).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    /// The id of this host, which is its replica id in every group. It must not be zero.
    pub id: u64,
    /// The `host:port` at which the other hosts reach this one. It may change between starts, after
    /// which you [update](littleraft::membership::MemberChange::set_address) it in each group. If
    /// all hosts of a group move at once, also pass their addresses to
    /// [`initialize`](littleraft::Replica::initialize).
    pub address: String,
    /// The directory of this host. The data directory of group 7 is `groups/7/data` within it.
    pub dir: PathBuf,
    /// The address to bind to, such as `0.0.0.0:7001`. Defaults to [`address`](Self::address).
    pub listen: Option<String>,
    /// The secret or the certificates with which the hosts authenticate each other. Without it, the
    /// host listens and connects only on loopback. Requires the `tls-ring` or `tls` feature.
    pub tls: Option<Tls>,
    /// Whether connections without TLS are allowed on any network, as with
    /// [`Builder::allow_unauthenticated`](littleraft::Builder::allow_unauthenticated). Defaults to
    /// `false`.
    pub allow_unauthenticated: bool,
    /// The number of threads that run Raft, and the number that run state machines. Defaults to
    /// half the number of cores. The latter grows while state machines block.
    pub threads: usize,
    /// The total size of the pending requests of all groups, in bytes, above which requests are
    /// rejected as [`Busy`](littleraft::error::Unavailable::Busy). One group may use half of what
    /// the others leave free. Received messages have a separate limit of the same size. Defaults to
    /// 128 MiB.
    pub pending_bytes: usize,
    /// The number of snapshots that this host saves at a time, and the number that it sends to
    /// each other host at a time. Defaults to 4.
    pub concurrent_snapshots: usize,
}

impl Options {
    /// Returns the default settings for the host with this id, address and directory.
    pub fn new(id: u64, address: impl ToString, dir: impl Into<PathBuf>) -> Self {
        Self {
            id,
            address: address.to_string(),
            dir: dir.into(),
            listen: None,
            tls: None,
            allow_unauthenticated: false,
            threads: thread::available_parallelism().map_or(1, |cores| cores.get().div_ceil(2)),
            pending_bytes: 128 << 20,
            concurrent_snapshots: 4,
        }
    }

    pub(crate) fn check(&self) -> Result<(), Error> {
        let problem = if self.id == 0 {
            "`id` is zero"
        } else if is_wildcard(&self.address) {
            "the other hosts cannot reach a wildcard `address`; set it as `listen` instead"
        } else if !is_tcp_address(&self.address) {
            "`address` is not a host:port"
        } else if [self.threads, self.pending_bytes, self.concurrent_snapshots].contains(&0) {
            "`threads`, `pending_bytes` or `concurrent_snapshots` is zero"
        } else {
            return Ok(());
        };
        Err(Error::Options(problem))
    }
}

//! Run many Raft groups in one process, for data that has outgrown one leader.
//!
//! A *group* is a cluster of [Little Raft](littleraft), and its member on a host is an ordinary
//! [`Replica`](littleraft::Replica) with an ordinary data directory. The groups of a host share
//! their threads, one port, and the detection of failed hosts.
//!
//! ```no_run
//! # use littleraft::{Context, StateMachine};
//! # #[derive(Default, serde::Serialize, serde::Deserialize)]
//! # struct Counter(u64);
//! # impl StateMachine for Counter {
//! #     type Command = u64;
//! #     type Response = u64;
//! #     fn apply(&mut self, add: u64, _: &Context) -> u64 { self.0 += add; self.0 }
//! # }
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use littleraft::membership::MemberChange;
//! use littleraft_groups::{Groups, Options};
//!
//! // The other processes differ only in their ids and addresses.
//! let mut options = Options::new(1, "10.0.0.1:7001", "data");
//! options.tls = Some(littleraft::config::Tls::from_secret_file("cluster-secret"));
//! let groups = Groups::start(options, |_, builder| builder.start(Counter::default))?;
//!
//! let hosts = [(1, "10.0.0.1:7001"), (2, "10.0.0.2:7001"), (3, "10.0.0.3:7001")];
//! groups.create(7, hosts)?.propose(1).wait()?;
//!
//! if let Some(replica) = groups.route(7) {
//!     replica.propose(1).wait()?;
//!     replica.change_members(MemberChange::new().replace(3, 4, "10.0.0.4:7001")).wait()?;
//! }
//!
//! groups.delete(7).wait()?;
//! # Ok(())
//! # }
//! ```
//!
//! **Start with the guide [Shard a service]**, which also explains when one group is enough.
//!
//! [Shard a service]: https://docs.rs/littleraft/latest/littleraft/guide/sharding/
//!
//! # Limits
//!
//! - A group caches up to 128 KiB of committed entries until they are applied and replicated, and
//!   has up to 1 MiB in flight to each follower.
//! - Its log files are preallocated, and grow from 128 KiB to 4 MiB each.
//! - Busy groups with at least three voters share their fsyncs through a journal, unless they set
//!   their own `disk` or turn off self-healing. It takes about 200 MiB of disk space under load, and
//!   up to 256 MiB of memory.
//! - A host sets 4 MiB of disk space aside, so that a group can leave a full disk.
//! - Without their states, 1,000 groups take about 110 MiB of memory when idle, and twice that
//!   under load.
//! - A host needs 256 file descriptors, 16 per group, and one more for each 4 MiB of a log beyond
//!   about 32 MiB. It rejects a group whose first 16 would exceed the hard limit (`ulimit -Hn`).
//! - If only one group's leader fails, the failover takes 3 to 6 s, so requests can time out.
//! - A slow `apply` does not make a host give up its leaders.
//! - Each log line has a `group` span. Each group logs its own elections, so a failed host causes
//!   many lines.
//!
//! # Features
//!
//! - `tls`: secrets and certificates, with the application's rustls crypto provider.
//! - `tls-ring`: `tls` with `ring` as the provider, unless the application has installed another.
//!
//! # Reading the source
//!
//! Each module imports only those below it:
//!
//! | Module | Contents |
//! |---|---|
//! | `groups` | Each method that the application calls. |
//! | `upgrade` | Raises the state machine version of all groups. |
//! | `delete` | Deletes a group through its log. |
//! | `manager` | The loop that decides which groups a host runs. |
//! | `replicas` | Opens and discards replicas. |
//! | `node` | The state of a running host, and its background task. |
//! | `versions` | Finds the version of a new group. |
//! | `leaders` | Spreads the leaders over the hosts. |
//! | `transport` | The shared connections, and the detection of failed hosts. |
//! | `runtime` | The shared threads and timers. |
//! | `journal` | The journal, with which the busy groups share each fsync. |
//! | `creations` | The groups that have not started. |
//! | `reserve` | The space with which a group leaves a full disk. |
//! | `directory` | The files of a host. |
//! | `misplaced` | Rejects a directory that is not the intended one. |
//! | `departure` | The record of a group that has left a host. |
//! | `limits` | The resource limits per group and per process. |
//! | `turns` | Spreads snapshots and comparisons over time. |
//! | `cbor` | The encoding of files and messages. |
//! | `locks` | A lock for each group. |
//! | `platform` | What the test cluster replaces. |
//! | `options` | The settings. |
//! | `error` | The errors. |

#![warn(missing_debug_implementations)]
// Labels the items that need a feature.
#![cfg_attr(docsrs, feature(doc_cfg))]

mod cbor;
mod creations;
mod delete;
mod departure;
mod directory;
mod error;
mod groups;
mod journal;
mod leaders;
mod limits;
mod locks;
mod manager;
mod misplaced;
mod node;
mod options;
mod platform;
mod replicas;
mod reserve;
mod runtime;
mod transport;
mod turns;
mod upgrade;
mod versions;

pub use self::error::Error;
pub use self::groups::{Groups, HostStatus};
pub use self::options::Options;

/// The interfaces for the test cluster and the simulator. These items may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::directory::Directory;
    pub use crate::journal::HostJournal;
    pub use crate::limits::Limits;
    pub use crate::platform::Platform;
    pub use crate::transport::{Endpoint, Network};
}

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
//! use littleraft_groups::{Groups, Options};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! // The other two processes differ only in their ids and addresses.
//! let mut options = Options::new(1, "10.0.0.1:7001", "data");
//! options.tls = Some(littleraft::config::Tls::from_secret_file("cluster-secret"));
//! let groups = Groups::start(options, |_, builder| builder.start(Counter::default))?;
//! let hosts = [(1, "10.0.0.1:7001"), (2, "10.0.0.2:7001"), (3, "10.0.0.3:7001")];
//! for group in 0..64 {
//!     groups.create(group, hosts)?;
//! }
//! // The application decides which group a request belongs to.
//! groups.get(7)?.propose(1).wait()?;
//! # Ok(())
//! # }
//! ```
//!
//! **Start with the guide [Shard a service]**, which also explains when one group is enough.
//!
//! [Shard a service]: https://docs.rs/littleraft/latest/littleraft/guide/sharding/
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
//! | `node` | The state of a running host, and its background task. |
//! | `leaders` | Spreads the leaders over the hosts. |
//! | `transport` | The shared connections, and the detection of failed hosts. |
//! | `runtime` | The shared threads and timers. |
//! | `directory` | The files of a host. |
//! | `limits` | The resource limits per group and per process. |
//! | `options` | The settings. |
//! | `error` | The errors. |

#![warn(missing_debug_implementations)]
// Labels the items that need a feature.
#![cfg_attr(docsrs, feature(doc_cfg))]

mod directory;
mod error;
mod groups;
mod leaders;
mod limits;
mod node;
mod options;
mod runtime;
mod transport;
mod upgrade;

pub use self::error::Error;
pub use self::groups::{Groups, HostStatus};
pub use self::options::Options;

/// The transport interface, for the test cluster. These items may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::transport::{Endpoint, Network};
}

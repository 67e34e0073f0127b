//! Health checks, Prometheus metrics, the dashboard, backups and a command-line tool for any
//! [Little Raft](https://docs.rs/littleraft) service.
//!
//! ```no_run
//! # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use littleraft_admin::{Admin, read_tokens};
//!
//! let id = 1; // or 2 or 3, in the other processes
//! let members = [1, 2, 3].map(|id| (id, format!("127.0.0.1:700{id}")));
//! let builder = Replica::builder(id).members(members);
//! let admin = Admin::new().tokens(read_tokens("admin-token")?);
//! let replica = admin.serve(builder, format!("127.0.0.1:900{id}"))?.start(Counter::default)?;
//! # Ok(())
//! # }
//! ```
//!
//! [`Admin`] lists the routes. The binary `littleraft-admin` is their client, and the module `cli`
//! adds its subcommands to your own binary. [`shutdown_signal`] begins a graceful shutdown, and
//! [`offline`] has backups and quorum-loss recovery as functions. The guide [Operate a service]
//! shows how to use all of them.
//!
//! [Operate a service]: https://docs.rs/littleraft/latest/littleraft/guide/administration/
//!
//! # Features
//!
//! - `cli` (default): the command-line tool.
//! - `groups`: `Admin::serve_groups` and `groups_shutdown_signal`, for a host that runs many groups
//!   with `littleraft-groups`. The command-line tool supports such hosts without this feature.
//! - `tls-ring`: TLS with `ring`, unless the process has installed another crypto provider.
//!
//! To read the source, start with `endpoint/mod.rs` and `cli/mod.rs`.

#![warn(missing_debug_implementations)]
// Labels the items that need a feature.
#![cfg_attr(docsrs, feature(doc_cfg))]

mod announce;
#[cfg(feature = "cli")]
pub mod cli;
mod dump;
mod endpoint;
mod expiry;
mod http;
mod metrics;
pub mod offline;
mod problem;
mod protocol;
mod ready;
mod shutdown;
mod timing;
mod tokens;

pub use prometheus;

pub use self::endpoint::{Admin, ServeError};
pub use self::expiry::register_certificate_metric;
pub use self::metrics::register_metrics;
#[cfg(feature = "groups")]
pub use self::shutdown::groups_shutdown_signal;
pub use self::shutdown::{shutdown_signal, step_down};
pub use self::timing::check_cluster_timing;
pub use self::tokens::read_tokens;

/// Items for the tests of `littleraft-groups`, which may change in any release.
#[cfg(feature = "groups")]
#[doc(hidden)]
pub mod internal {
    pub use crate::endpoint::groups::until_ready;
}

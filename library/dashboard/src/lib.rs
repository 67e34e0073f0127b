//! A web dashboard for any [Little Raft](https://docs.rs/littleraft) replica. It shows the health
//! of the cluster, the progress of each log, and the cause of each leader change.
//!
//! ```no_run
//! # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use littleraft_dashboard::Dashboard;
//!
//! let builder = Replica::builder(1).members([(1, "127.0.0.1:7001"), (2, "127.0.0.1:7002")]);
//! let dashboard = Dashboard::new().peers(["http://127.0.0.1:9002/dashboard"]);
//! let (builder, routes) = dashboard.attach(builder);
//! let replica = builder.start(Counter::default)?;
//! let service: axum::Router = axum::Router::new().nest_service("/dashboard", routes);
//! # Ok(())
//! # }
//! ```
//!
//! Most services use [`littleraft-admin`](https://docs.rs/littleraft-admin) instead, which serves
//! the dashboard with authentication and finds the other members. Use this crate directly to put
//! the dashboard behind your own authentication.
//!
//! # Security
//!
//! The dashboard is read-only. It never shows commands, the state or the text of an error, which
//! could contain your data. It has no authentication, so serve it on a private address. It rejects
//! [unknown host names](Dashboard::allow_hosts), and serves at most 64 browsers.
//!
//! # Reading the source
//!
//! A [`Recorder`] turns the status and the events of one replica into reports. `live/merge`
//! combines the reports of all members into frames with a verdict, and `live/http` streams these to
//! the browser. The front end is in the `web` directory, and needs no build step.

#![warn(missing_debug_implementations)]

// `littleraft-admin` judges a replica by the same rules.
#[doc(hidden)]
pub mod diagnosis;
// The demo and the playground produce frames of their own.
#[doc(hidden)]
pub mod frame;
mod live;

#[doc(hidden)]
pub use live::now;
pub use live::{Dashboard, Peers, Recorder};

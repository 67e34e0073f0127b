//! Starts Little Raft and etcd servers as child processes, for tests and benchmarks.
//!
//! [`Cluster`] starts a cluster, and [`Server`] starts one member. For TLS, a wrapper such as
//! `strace`, or other special cases, pass the flags from [`MemberFlags`] to a [`Process`]. These
//! types panic on failure. [`client`] sends requests to a member, and returns their errors.

pub mod client;
mod cluster;
mod process;
mod server;

pub use cluster::{Cluster, poll};
pub use process::Process;
pub use server::{Addresses, MemberFlags, Product, Server};

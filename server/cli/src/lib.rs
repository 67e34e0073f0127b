//! The commands of `little-raft` that talk to running servers, and its demo. They know the servers only by their API.
//!
//! [`client`] has etcdctl's commands, and [`demo`] starts three servers and shows what they can do. [`page`] shows a running group to
//! browsers. The rest is for all commands of the program: [`times`] and [`pem`] read what flags give, and [`progress`] shows how far
//! long work is.

pub mod client;
pub mod demo;
pub mod page;
pub mod pem;
pub mod progress;
pub mod times;

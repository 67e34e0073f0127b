//! Code that the Little Raft server shares with the apps, so that all of them are configured,
//! secured and monitored in the same way. It is not a stable API.

pub mod environment;
pub mod metrics;
pub mod recover;
pub mod reserve;
pub mod restore;
pub mod timing;
pub mod tls;

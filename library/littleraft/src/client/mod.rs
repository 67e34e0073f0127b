//! The sending side of the requests between replicas, for joining, repair and probes. The receiving
//! side is in `serving/mod.rs`.

mod join;
pub(crate) mod probe;
mod repair;
pub(crate) mod request;

pub(crate) use self::join::join;
pub(crate) use self::repair::RemotePeers;

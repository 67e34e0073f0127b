//! The replicated state: the user's state machine, its digests and the cluster time.

pub(crate) mod applier;
pub(crate) mod cluster_clock;
pub(crate) mod digests;
pub(crate) mod replicated;
pub(crate) mod retry;

//! How a replica enters a cluster: bootstrap, joining and repair.
//!
//! A replica whose log names a cluster resumes as its member. Every other replica takes the same
//! path, whether it is new, idle, wiped or corrupt:
//!
//! 1. It has a new, random *directory id*, so it cannot be mistaken for an earlier member with the
//!    same replica id. It has no vote, and its requests wait.
//! 2. It repeats a *join request* (`joiner.rs`) to the configured addresses, and to the other
//!    members of their cluster (`discovery.rs`).
//! 3. A member forwards the request to its leader, which adds the directory as a learner
//!    (`peers/admission.rs`). If no initial member has a cluster, the *founder* creates one that
//!    lists all their directories instead (`bootstrap.rs`).
//! 4. Once a committed membership lists the directory, any member replies with it. The replica
//!    moves any corrupt data aside, stores the cluster id, and runs as a member.
//!
//! `lifecycle/joining.rs` drives these steps, and performs their disk I/O.
//!
//! The Raft core does the rest: the leader sends the log or a snapshot, and promotes the learner
//! once it has caught up. If its replica id belongs to a lost directory, it takes that one's place
//! (`core/src/thesis/membership/replacement.rs`).

mod bootstrap;
mod discovery;
mod joiner;
mod settings;
#[cfg(test)]
mod tests;

pub(crate) use self::joiner::{Admission, Data, Decision, Joiner};
pub(crate) use self::settings::{Mode, Settings};

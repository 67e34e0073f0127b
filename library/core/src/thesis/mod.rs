//! The rest of the paper, and the additions in Diego Ongaro's thesis.
//!
//! | Module | Subject | Source |
//! |---|---|---|
//! | `membership` | Membership changes | Raft §6; thesis, chapter 4 |
//! | `catch_up` | Whether a follower has caught up | Thesis §4.2.1 |
//! | `reads`, `queries` | Linearizable reads | Thesis §6.4 |
//! | `snapshot` | Log compaction | Raft §7; thesis, chapter 5 |
//! | `transfer` | Leadership transfer | Thesis §3.10 |
//! | `pre_vote` | Protection against disruptive candidates | Thesis §4.2.3 and §9.6 |
//! | `check_quorum` | Leaders that cannot make progress | Thesis §6.2 |
//! | `proposals` | Forwarding and ordering of proposals | Thesis §6.2 |
//! | `pipeline` | Pipelining and flow control | Thesis §10.2.2 |

pub(crate) mod catch_up;
mod check_quorum;
pub(crate) mod fingerprint;
pub(crate) mod membership;
pub(crate) mod pipeline;
mod pre_vote;
pub(crate) mod proposals;
pub(crate) mod queries;
pub(crate) mod reads;
pub(crate) mod snapshot;
pub(crate) mod transfer;

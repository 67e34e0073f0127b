//! Figure 2 of the Raft paper: all of basic Raft, in four files.
//!
//! | File | Part of Figure 2 |
//! |---|---|
//! | `server.rs` | State, and the rules for all servers |
//! | `election.rs` | RequestVote RPC, the election timeout, and the rules for candidates |
//! | `follower.rs` | AppendEntries RPC, and the rules for followers |
//! | `leader.rs` | Volatile state on leaders, and the rules for leaders |

pub(crate) mod election;
pub(crate) mod follower;
pub(crate) mod leader;
pub(crate) mod server;

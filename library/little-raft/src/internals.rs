//! Items for this project's own binaries, tools and tests (feature `internals`).
//!
//! They are not part of the public API, and may change in any release.

pub use little_raft_core::{Backoff, Campaign, IgnoreReason, StepDown, VoteRejection};
pub use little_raft_engine::SkipCommand;
pub use little_raft_engine::context::{from_unix_nanos, to_unix_nanos};
pub use little_raft_engine::identity::cluster_id;
pub use little_raft_engine::stopwatch::Stopwatch;

pub use crate::bootstrap::{Bootstrap, Directory, ForeignPeers, Settings, is_token_of};
pub use crate::builder::initial_member::InitialMember;
pub use crate::builtin::WalStorage;
pub use crate::client::request::{Demotion, PeerReply, Report};
pub use crate::clock::now;
pub use crate::export::ExportedSnapshot;
pub use crate::node::{Host, Job, Node, NodeInput, Running, Step};
pub use crate::partition::Partition;
pub use crate::platform::drop_from_page_cache;
pub use crate::random::random;
#[cfg(feature = "recorder")]
pub use crate::recorder::read as read_record;
pub use crate::repair::{Corruption, HealError, Healing, MemberFile, MemberFileWriter};
pub use crate::repair::{Peers, RemotePeers};
pub use crate::shared_status::SharedStatus;
pub use crate::skip::{PoisonEntries, SkipMarker, SkipMarkers, SkipStep};
pub use crate::staging::staged;
#[cfg(feature = "net")]
pub use crate::transport::TcpCluster;

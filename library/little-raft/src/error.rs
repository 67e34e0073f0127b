//! Error types.

pub use little_raft_core::ConfigError;
pub use little_raft_engine::error::{
    ChangeError, DecodeError, MembersError, ProposeError, ReadError, Rejected, StartError,
    StopReason, StorageError, TransferError, UnknownCause,
};

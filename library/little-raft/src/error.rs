//! Error types.

pub use little_raft_engine::error::ClientError;
pub use little_raft_engine::error::{
    ChangeError, DecodeError, EntryId, MembersError, ProposeError, ReadError, Rejected, StartError,
    StopReason, StorageError, TransferError, UnknownCause,
};

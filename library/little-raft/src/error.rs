//! Error types.

pub use little_raft_engine::error::ClientError;
pub use little_raft_engine::error::{
    ChangeError, DecodeError, EntryId, MembersError, ProposeError, ReadError, Refused, StartError,
    StopReason, StorageError, TransferError, UnknownCause,
};

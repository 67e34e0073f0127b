//! Error types.

pub use littleraft_core::ConfigError;
pub use littleraft_engine::error::{
    ChangeError, DecodeError, JoinError, JoinRejection, MembersError, ProposeError, ReadError,
    Rejected, StartError, StopReason, StorageError, TransferError, UnknownCause,
};

//! Error types.

pub use littleraft_core::ConfigError;
pub use littleraft_engine::error::{
    ChangeError, DecodeError, MembersError, ProposeError, ReadError, Rejected, StartError,
    StopReason, StorageError, TransferError, UnknownCause,
};

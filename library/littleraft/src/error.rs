//! Error types.
//!
//! Each operation has its own type, whose variants are grouped by what the caller can do:
//!
//! | Variant | Effect | What to do |
//! |---|---|---|
//! | [`Unavailable`] | None | Retry with backoff, or on another replica. |
//! | `Invalid`, `TooLarge`, `Config` | None | Fix the request or the configuration. |
//! | `TermMismatch`, `VersionMismatch` | None | Read the state again. |
//! | `Unknown` | Possible | Retry in a [session](crate::request::Session), or check the state. |
//! | Any [`StopReason`], or another [`StartError`] | | Show the message to an operator. |

pub use littleraft_core::ConfigError;
pub use littleraft_engine::error::{
    ChangeError, DecodeError, JoinError, JoinRejection, MembersError, ProposeError, ReadError,
    Rejected, StartError, StopReason, StorageError, TransferError, Unavailable, UnknownCause,
};

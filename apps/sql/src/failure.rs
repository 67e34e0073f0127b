//! Errors with the codes that libSQL clients expect.

use std::io;

use apps_common::DiskFull;
use littleraft::error::{ProposeError, Unavailable};
use rusqlite::ErrorCode;
use rusqlite::ffi::SQLITE_CONSTRAINT_DATATYPE;
use thiserror::Error;

use crate::codes;
use crate::files::pages::PagesError;

/// The error of a failed request.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{message} ({code})")]
pub struct Failure {
    /// The machine-readable code, which is one of the constants in [`codes`].
    pub code: &'static str,
    /// The human-readable message.
    pub message: String,
    /// Whether a constraint was violated. If so, SQLite has already performed the rollback that the
    /// conflict clause (such as `OR FAIL`) specifies.
    pub is_constraint: bool,
}

impl Failure {
    /// Creates a failure with the given code.
    pub fn new(code: &'static str, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            is_constraint: false,
        }
    }

    /// Creates a retryable failure: nothing was committed.
    pub fn busy(reason: &str) -> Self {
        let message = format!("{reason}; nothing was committed, so retry the transaction");
        Self::new(codes::SQLITE_BUSY, message)
    }

    /// Creates the failure for a transaction that is based on an outdated state.
    pub fn outdated() -> Self {
        Self::busy("another transaction was committed first")
    }

    /// Creates the failure for an invalid request.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(codes::REQUEST_INVALID, message)
    }

    /// Creates the failure for a database that does not exist.
    pub fn database_not_found(name: &str) -> Self {
        let message = format!(
            "database `{name}` does not exist; create it with POST \
                 /v1/namespaces/{name}/create"
        );
        Self::new(codes::NAMESPACE_NOT_FOUND, message)
    }

    /// Creates the failure for a database name that is already in use.
    pub fn database_exists(name: &str) -> Self {
        let message = format!("database `{name}` already exists");
        Self::new(codes::NAMESPACE_EXISTS, message)
    }

    /// Returns whether SQLite found a malformed page.
    pub fn is_corrupt(&self) -> bool {
        self.code == codes::SQLITE_CORRUPT
    }

    /// Creates the failure for a transaction that the server rolled back.
    pub fn write_permit_lost() -> Self {
        Self::busy(
            "the transaction was rolled back because it was idle for too long, its snapshot \
             became too old, its COMMIT failed, or the leader changed",
        )
    }

    /// Creates the failure for a transaction whose outcome is unknown.
    pub fn outcome_unknown(error: impl std::fmt::Display) -> Self {
        let message = format!("outcome unknown (the transaction may have been committed): {error}");
        Self::new(codes::OUTCOME_UNKNOWN, message)
    }

    /// Creates the failure for a request that had no effect because the cluster is unavailable.
    pub fn no_leader(error: impl std::fmt::Display) -> Self {
        Self::new(
            codes::NO_LEADER,
            format!("request was not executed: {error}"),
        )
    }
}

impl From<ProposeError> for Failure {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::Unavailable(Unavailable::DiskFull) => {
                Self::new(codes::SQLITE_FULL, error.to_string())
            }
            ProposeError::Unknown(_) => Self::outcome_unknown(error),
            ProposeError::TooLarge { .. } => Self::new(codes::SQLITE_TOOBIG, error.to_string()),
            // These errors are temporary, and `NO_LEADER` makes the forwarding replica retry.
            ProposeError::Unavailable(_) | ProposeError::TermMismatch { .. } => {
                Self::no_leader(error)
            }
            // The other errors cannot occur, because every command can be encoded, and no command
            // belongs to a session.
            _ => Self::new(codes::SQLITE_UNKNOWN, error.to_string()),
        }
    }
}

impl From<DiskFull> for Failure {
    fn from(error: DiskFull) -> Self {
        Self::new(codes::SQLITE_FULL, error.to_string())
    }
}

/// Uses the same codes and messages as sqld.
impl From<rusqlite::Error> for Failure {
    fn from(error: rusqlite::Error) -> Self {
        let text = match &error {
            rusqlite::Error::SqliteFailure(_, Some(text)) => text.clone(),
            rusqlite::Error::SqlInputError { msg, .. } => msg.clone(),
            rusqlite::Error::Empty => {
                let text = "SQL string does not contain any statement";
                return Self::new(codes::SQL_NO_STATEMENT, text);
            }
            rusqlite::Error::MultipleStatement => {
                let text = "SQL string contains more than one statement";
                return Self::new(codes::SQL_MANY_STATEMENTS, text);
            }
            other => other.to_string(),
        };
        if is_encoding_mismatch(&text) {
            let text = "the database was replaced by a file with a different text encoding; open a \
                 new stream";
            return Self::new(codes::STREAM_EXPIRED, text);
        }
        if error.sqlite_error_code() == Some(ErrorCode::OutOfMemory) {
            let text = "the statement is nested too deeply, or it and its transaction need more \
                 memory than --max-statement-memory allows";
            return Self::new(codes::SQLITE_NOMEM, text);
        }
        // A type mismatch in a strict table has a constraint code, but no conflict clause applies.
        let is_constraint = error.sqlite_error().is_some_and(|error| {
            error.code == ErrorCode::ConstraintViolation
                && error.extended_code.get() != SQLITE_CONSTRAINT_DATATYPE
        });
        let code = match error
            .sqlite_error_code()
            .map_or(codes::SQLITE_UNKNOWN, sqlite_code)
        {
            codes::SQLITE_UNKNOWN if is_syntax_error(&text) => codes::SQL_PARSE_ERROR,
            code => code,
        };
        Self {
            is_constraint,
            ..Self::new(code, format!("SQLite error: {text}"))
        }
    }
}

impl From<PagesError> for Failure {
    fn from(error: PagesError) -> Self {
        match error {
            PagesError::Sqlite(error) => error.into(),
            PagesError::File(error) => Self::new(codes::SQLITE_IOERR, error.to_string()),
            PagesError::Outdated => Self::outdated(),
            PagesError::Closed => Self::no_leader(error),
            PagesError::Corrupt(reason) => {
                let text = format!(
                    "database is corrupt on this replica ({reason}) and is being fetched from \
                     another replica; the request was not executed and can be retried"
                );
                Self::new(codes::DATABASE_CORRUPT, text)
            }
        }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        PagesError::File(error).into()
    }
}

impl From<tokio::task::JoinError> for Failure {
    fn from(error: tokio::task::JoinError) -> Self {
        Self::outcome_unknown(error)
    }
}

/// Returns whether SQLite's `message` reports a syntax error, which has no result code of its own.
fn is_syntax_error(message: &str) -> bool {
    message.ends_with("syntax error")
}

/// Returns whether SQLite's `message` reports that the text encoding of the database has changed
/// since the connection was opened. This error has no result code of its own either.
fn is_encoding_mismatch(message: &str) -> bool {
    message.contains("must use the same text encoding")
}

/// Returns the code that sqld reports for a result code of SQLite.
fn sqlite_code(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::PermissionDenied => codes::SQLITE_PERM,
        ErrorCode::OperationAborted => codes::SQLITE_ABORT,
        ErrorCode::DatabaseBusy => codes::SQLITE_BUSY,
        ErrorCode::DatabaseLocked => codes::SQLITE_LOCKED,
        ErrorCode::ReadOnly => codes::SQLITE_READONLY,
        ErrorCode::OperationInterrupted => codes::SQLITE_INTERRUPT,
        ErrorCode::SystemIoFailure => codes::SQLITE_IOERR,
        ErrorCode::DatabaseCorrupt => codes::SQLITE_CORRUPT,
        ErrorCode::NotADatabase => codes::SQLITE_NOTADB,
        ErrorCode::DiskFull => codes::SQLITE_FULL,
        ErrorCode::SchemaChanged => codes::SQLITE_SCHEMA,
        ErrorCode::TooBig => codes::SQLITE_TOOBIG,
        ErrorCode::ConstraintViolation => codes::SQLITE_CONSTRAINT,
        ErrorCode::TypeMismatch => codes::SQLITE_MISMATCH,
        ErrorCode::AuthorizationForStatementDenied => codes::SQLITE_AUTH,
        ErrorCode::ParameterOutOfRange => codes::SQLITE_RANGE,
        _ => codes::SQLITE_UNKNOWN,
    }
}

//! Errors with the codes that libSQL clients expect.

use std::io;

use apps_common::DiskFull;
use littleraft::error::{ProposeError, Unavailable};
use rusqlite::ErrorCode;
use rusqlite::ffi::SQLITE_CONSTRAINT_DATATYPE;
use thiserror::Error;

use crate::files::pages::PagesError;

/// The error of a failed request.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{message} ({code})")]
pub struct Failure {
    /// The machine-readable code.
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
        Self::new("SQLITE_BUSY", message)
    }

    /// Creates the failure for a transaction that is based on an outdated state.
    pub fn outdated() -> Self {
        Self::busy("another transaction was committed first")
    }

    /// Creates the failure for an invalid request.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new("REQUEST_INVALID", message)
    }

    /// Creates the failure for a database that does not exist.
    pub fn missing(name: &str) -> Self {
        let message = format!(
            "database `{name}` does not exist; create it with POST \
                 /v1/namespaces/{name}/create"
        );
        Self::new("NAMESPACE_NOT_FOUND", message)
    }

    /// Creates the failure for a database name that is already in use.
    pub fn exists(name: &str) -> Self {
        let message = format!("database `{name}` already exists");
        Self::new("NAMESPACE_EXISTS", message)
    }

    /// Returns whether SQLite found a malformed page.
    pub fn is_corrupt(&self) -> bool {
        self.code == "SQLITE_CORRUPT"
    }

    /// Creates the failure for a transaction that the server rolled back.
    pub fn write_permit_lost() -> Self {
        Self::busy(
            "the transaction was rolled back because it was idle for too long, its snapshot \
             became too old, its COMMIT failed, or the leader changed",
        )
    }

    /// Creates the failure for a transaction whose outcome is unknown.
    pub fn unknown(error: impl std::fmt::Display) -> Self {
        let message = format!("outcome unknown (the transaction may have been committed): {error}");
        Self::new("OUTCOME_UNKNOWN", message)
    }

    /// Creates the failure for a request that had no effect because the cluster is unavailable.
    pub fn no_leader(error: impl std::fmt::Display) -> Self {
        Self::new("NO_LEADER", format!("request was not executed: {error}"))
    }
}

impl From<ProposeError> for Failure {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::Unavailable(Unavailable::DiskFull) => {
                Self::new("SQLITE_FULL", error.to_string())
            }
            ProposeError::Unknown(_) => Self::unknown(error),
            ProposeError::TooLarge { .. } => Self::new("SQLITE_TOOBIG", error.to_string()),
            _ => Self::no_leader(error),
        }
    }
}

impl From<DiskFull> for Failure {
    fn from(error: DiskFull) -> Self {
        Self::new("SQLITE_FULL", error.to_string())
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
                return Self::new("SQL_NO_STATEMENT", text);
            }
            rusqlite::Error::MultipleStatement => {
                let text = "SQL string contains more than one statement";
                return Self::new("SQL_MANY_STATEMENTS", text);
            }
            other => other.to_string(),
        };
        if text.contains("must use the same text encoding") {
            let text = "the database was replaced by a file with a different text encoding; open a \
                 new stream";
            return Self::new("STREAM_EXPIRED", text);
        }
        if error.sqlite_error_code() == Some(ErrorCode::OutOfMemory) {
            let text = "the statement is nested too deeply, or it and its transaction need more \
                 memory than --max-statement-memory allows";
            return Self::new("SQLITE_NOMEM", text);
        }
        // A type mismatch in a strict table has a constraint code, but no conflict clause applies.
        let is_constraint = error.sqlite_error().is_some_and(|error| {
            error.code == ErrorCode::ConstraintViolation
                && error.extended_code.get() != SQLITE_CONSTRAINT_DATATYPE
        });
        let code = match error.sqlite_error_code().map_or("SQLITE_UNKNOWN", name) {
            "SQLITE_UNKNOWN" if text.ends_with("syntax error") => "SQL_PARSE_ERROR",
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
            PagesError::File(error) => Self::new("SQLITE_IOERR", error.to_string()),
            PagesError::Outdated => Self::outdated(),
            PagesError::Closed => Self::no_leader(error),
            PagesError::Corrupt(reason) => {
                let text = format!(
                    "database is corrupt on this replica ({reason}) and is being fetched from \
                     another replica; the request was not executed and can be retried"
                );
                Self::new("DATABASE_CORRUPT", text)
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
        Self::unknown(error)
    }
}

fn name(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::PermissionDenied => "SQLITE_PERM",
        ErrorCode::OperationAborted => "SQLITE_ABORT",
        ErrorCode::DatabaseBusy => "SQLITE_BUSY",
        ErrorCode::DatabaseLocked => "SQLITE_LOCKED",
        ErrorCode::ReadOnly => "SQLITE_READONLY",
        ErrorCode::OperationInterrupted => "SQLITE_INTERRUPT",
        ErrorCode::SystemIoFailure => "SQLITE_IOERR",
        ErrorCode::DatabaseCorrupt => "SQLITE_CORRUPT",
        ErrorCode::NotADatabase => "SQLITE_NOTADB",
        ErrorCode::DiskFull => "SQLITE_FULL",
        ErrorCode::SchemaChanged => "SQLITE_SCHEMA",
        ErrorCode::TooBig => "SQLITE_TOOBIG",
        ErrorCode::ConstraintViolation => "SQLITE_CONSTRAINT",
        ErrorCode::TypeMismatch => "SQLITE_MISMATCH",
        ErrorCode::AuthorizationForStatementDenied => "SQLITE_AUTH",
        ErrorCode::ParameterOutOfRange => "SQLITE_RANGE",
        _ => "SQLITE_UNKNOWN",
    }
}

//! Errors with the codes that clients of libSQL know.

use std::io;
use std::sync::Arc;

use apps_group::DiskFull;
use little_raft::error::ProposeError;
use rusqlite::ErrorCode;
use rusqlite::ffi::SQLITE_CONSTRAINT_DATATYPE;
use thiserror::Error;

use crate::files::open::OpenFile;
use crate::files::pages::PagesError;

/// A request that has failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{message} ({code})")]
pub struct Failure {
    /// The code for programs.
    pub code: &'static str,
    /// The text for people.
    pub message: String,
    /// A row has broken a constraint. SQLite has then taken back as much as the conflict clause says, such as `OR FAIL`.
    pub is_constraint: bool,
}

impl Failure {
    /// Creates a failure with this code.
    pub fn new(code: &'static str, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            is_constraint: false,
        }
    }

    /// Nothing was committed, and the client should try the transaction again.
    pub fn busy(reason: &str) -> Self {
        let message = format!("{reason}; nothing was committed, try the transaction again");
        Self::new("SQLITE_BUSY", message)
    }

    /// The transaction has built on an old state.
    pub fn overtaken() -> Self {
        Self::busy("another transaction was committed first")
    }

    /// The request is wrong.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new("REQUEST_INVALID", message)
    }

    /// There is no database of this name.
    pub fn missing(name: &str) -> Self {
        let message =
            format!("there is no database `{name}`; POST /v1/namespaces/{name}/create creates it");
        Self::new("NAMESPACE_NOT_FOUND", message)
    }

    /// There is a database of this name already.
    pub fn exists(name: &str) -> Self {
        let message = format!("the database `{name}` exists already");
        Self::new("NAMESPACE_EXISTS", message)
    }

    /// Returns whether SQLite has met a page that makes no sense.
    pub fn is_corrupt(&self) -> bool {
        self.code == "SQLITE_CORRUPT"
    }

    /// Verifies the file if this failure may come from damage, and tells of that instead. An uploaded file may make no sense by itself.
    pub fn suspect(self, file: &Arc<OpenFile>) -> Self {
        match self.is_corrupt().then(|| file.verify()) {
            Some(Err(damage)) if damage.is_damage() => damage.into(),
            _ => self,
        }
    }

    /// The transaction has ended without its client.
    pub fn turn_lost() -> Self {
        Self::busy(
            "the transaction was rolled back because it was idle for too long, its snapshot \
             became too old, its COMMIT failed, or the leader changed",
        )
    }

    /// Nobody can say whether the transaction was committed.
    pub fn unknown(error: impl std::fmt::Display) -> Self {
        let message =
            format!("the outcome is not known, and the transaction may be committed: {error}");
        Self::new("OUTCOME_UNKNOWN", message)
    }

    /// No majority of the replicas answers. Nothing was done.
    pub fn no_leader(error: impl std::fmt::Display) -> Self {
        Self::new("NO_LEADER", format!("nothing was done: {error}"))
    }
}

impl From<ProposeError> for Failure {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::DiskFull => Self::new("SQLITE_FULL", error.to_string()),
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

/// The codes and texts are those of libSQL's own server.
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
            let text = "the database was replaced by a file with another text encoding: begin a new stream";
            return Self::new("STREAM_EXPIRED", text);
        }
        // A wrong type in a strict table has the code of a constraint, but no conflict clause.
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
            PagesError::Overtaken => Self::overtaken(),
            PagesError::Closed => Self::no_leader(error),
            PagesError::Damaged(finding) => {
                let text = format!(
                    "this database is damaged on the replica that was asked ({finding}), and is fetched again from another one; \
                     nothing was done, try again"
                );
                Self::new("DATABASE_DAMAGED", text)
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
        ErrorCode::OutOfMemory => "SQLITE_NOMEM",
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

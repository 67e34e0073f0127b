//! The error codes in responses. Clients depend on these strings.

/// The token is missing or invalid.
pub const AUTH_REJECTED: &str = "AUTH_REJECTED";
/// This replica's file is corrupt, and is being fetched from another replica.
pub const DATABASE_CORRUPT: &str = "DATABASE_CORRUPT";
/// The leader failed before it committed the request, and the request was not repeated.
pub const LEADER_FAILED: &str = "LEADER_FAILED";
/// The database name is already in use.
pub const NAMESPACE_EXISTS: &str = "NAMESPACE_EXISTS";
/// The database does not exist.
pub const NAMESPACE_NOT_FOUND: &str = "NAMESPACE_NOT_FOUND";
/// The request was not executed because the cluster is unavailable.
pub const NO_LEADER: &str = "NO_LEADER";
/// The transaction may have been committed.
pub const OUTCOME_UNKNOWN: &str = "OUTCOME_UNKNOWN";
/// The HTTP request is malformed or exceeds a limit.
pub const REQUEST_INVALID: &str = "REQUEST_INVALID";

// Errors of Hrana requests.
pub const ARGS_BOTH_POSITIONAL_AND_NAMED: &str = "ARGS_BOTH_POSITIONAL_AND_NAMED";
pub const ARGS_INVALID: &str = "ARGS_INVALID";
pub const RESPONSE_TOO_LARGE: &str = "RESPONSE_TOO_LARGE";
pub const SQL_EXISTS: &str = "SQL_EXISTS";
pub const SQL_MANY_STATEMENTS: &str = "SQL_MANY_STATEMENTS";
pub const SQL_NOT_FOUND: &str = "SQL_NOT_FOUND";
pub const SQL_NO_STATEMENT: &str = "SQL_NO_STATEMENT";
pub const SQL_PARSE_ERROR: &str = "SQL_PARSE_ERROR";
pub const SQL_STORE_FULL: &str = "SQL_STORE_FULL";
pub const STREAM_CLOSED: &str = "STREAM_CLOSED";
pub const STREAM_EXPIRED: &str = "STREAM_EXPIRED";
pub const UNKNOWN_REQUEST: &str = "UNKNOWN_REQUEST";

// SQLite's primary result codes (https://sqlite.org/rescode.html). As in sqld, `SQLITE_UNKNOWN`
// stands for the generic `SQLITE_ERROR` and for all codes that are not listed here.
pub const SQLITE_ABORT: &str = "SQLITE_ABORT";
pub const SQLITE_AUTH: &str = "SQLITE_AUTH";
pub const SQLITE_BUSY: &str = "SQLITE_BUSY";
pub const SQLITE_CONSTRAINT: &str = "SQLITE_CONSTRAINT";
pub const SQLITE_CORRUPT: &str = "SQLITE_CORRUPT";
pub const SQLITE_FULL: &str = "SQLITE_FULL";
pub const SQLITE_INTERRUPT: &str = "SQLITE_INTERRUPT";
pub const SQLITE_IOERR: &str = "SQLITE_IOERR";
pub const SQLITE_LOCKED: &str = "SQLITE_LOCKED";
pub const SQLITE_MISMATCH: &str = "SQLITE_MISMATCH";
pub const SQLITE_NOMEM: &str = "SQLITE_NOMEM";
pub const SQLITE_NOTADB: &str = "SQLITE_NOTADB";
pub const SQLITE_PERM: &str = "SQLITE_PERM";
pub const SQLITE_RANGE: &str = "SQLITE_RANGE";
pub const SQLITE_READONLY: &str = "SQLITE_READONLY";
pub const SQLITE_SCHEMA: &str = "SQLITE_SCHEMA";
pub const SQLITE_TOOBIG: &str = "SQLITE_TOOBIG";
pub const SQLITE_UNKNOWN: &str = "SQLITE_UNKNOWN";

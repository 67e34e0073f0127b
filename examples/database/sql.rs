//! Runs a client's SQL so that its result depends only on the contents of the database.
//!
//! A connection serves many requests, but must behave like the new one of a replica that has just
//! restarted. A request can therefore leave nothing in it, and is never charged for loading the
//! schema. All replicas must run the same version of SQLite with the same rules.

use std::hint::black_box;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};

use littleraft::raw::fatal;
use rusqlite::hooks::{Action, AuthContext, Authorization};
use rusqlite::limits::Limit::SQLITE_LIMIT_LENGTH;
use rusqlite::types::{Assign, ValueRef};
use rusqlite::{Connection, ErrorCode, OpenFlags, PrepFlags, ToSql, params_from_iter};
use serde::{Deserialize, Serialize};

use crate::rules::{self, Monitor, ROW_BYTES_MAX, STEPS_PER_CHECK};

const READ_STEPS_MAX: i32 = 100_000_000;
const RESPONSE_BYTES_MAX: usize = 8 << 20;
const HEAP_BYTES_MAX: i32 = 512 << 20;

#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Statement<V = Value> {
    pub sql: String,
    #[serde(default = "Vec::new")]
    pub params: Vec<V>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged, expecting = "expected null, a number, a string or an array of bytes")]
pub enum Value {
    Null,
    Integer(i64),
    Real(f64),
    Text(String),
    Blob(Vec<u8>),
}

/// The result of a statement. It has no column names, because SQLite makes some of them random.
#[derive(Debug, PartialEq, Serialize)]
pub struct Output {
    #[serde(serialize_with = "crate::json::serialize_rows")]
    pub rows: Vec<Vec<Value>>,
    /// The number of rows that the statement and its triggers have changed.
    pub changes: u64,
}

/// The output of each statement, or the message of an SQL error.
///
/// An SQL error is the same on all replicas, so it is a response. An I/O error is not, so it is
/// returned as an error, after which the session must be dropped.
pub type Response = Result<Vec<Output>, String>;

/// Limits SQLite's memory, and moves its temporary files to `dir`, because the system's directory
/// may be read-only. Both settings apply to the whole process.
pub fn configure_process(dir: &Path) -> rusqlite::Result<()> {
    let connection = Connection::open_in_memory()?;
    connection.pragma_update(None, "hard_heap_limit", HEAP_BYTES_MAX)?;
    connection.pragma_update(None, "temp_store_directory", dir.to_string_lossy())
}

pub fn connect(path: &Path, flags: OpenFlags) -> rusqlite::Result<Connection> {
    let connection = Connection::open_with_flags(path, flags)?;
    // On macOS, a plain fsync leaves the data in the disk's cache.
    connection.pragma_update(None, "fullfsync", true)?;
    Ok(connection)
}

/// A connection with the hooks that enforce the rules during a request.
pub struct Session {
    pub connection: Connection,
    monitor: Shared,
    is_read_only: bool,
    has_deferred_keys: bool,
    has_changed_schema: bool,
}

#[derive(Clone, Default)]
struct Shared(Arc<Mutex<Option<Monitor>>>);

/// The number of a failed statement, and its error.
pub struct Failure(usize, rusqlite::Error);

impl Session {
    pub fn writer(path: &Path) -> rusqlite::Result<Self> {
        // Raft's log makes a transaction durable until `sync`, so a commit needs no fsync. The size
        // limit shrinks SQLite's log after a large transaction.
        let settings = "PRAGMA synchronous = NORMAL; PRAGMA journal_size_limit = 8388608";
        Self::open(path, OpenFlags::SQLITE_OPEN_READ_WRITE, settings)
    }

    pub fn reader(path: &Path) -> rusqlite::Result<Self> {
        // An endless query then reaches the heap limit, instead of filling the disk.
        Self::open(path, OpenFlags::SQLITE_OPEN_READ_ONLY, "PRAGMA temp_store = MEMORY")
    }

    fn open(path: &Path, flags: OpenFlags, settings: &str) -> rusqlite::Result<Self> {
        let mut connection = connect(path, flags | OpenFlags::SQLITE_OPEN_NO_MUTEX)?;
        rules::restrict(&connection)?;
        connection.execute_batch(settings)?;
        // SQLite would otherwise open the temporary schema for the first request that names it.
        connection.execute_batch("SELECT 1 FROM sqlite_temp_schema LIMIT 0")?;
        let deferred = "SELECT 1 FROM sqlite_schema WHERE sql LIKE '%DEFERRED%'";
        let has_deferred_keys = connection.prepare(deferred)?.exists(())?;
        let monitor = Shared::default();
        monitor.attach(&mut connection)?;
        let is_read_only = flags.contains(OpenFlags::SQLITE_OPEN_READ_ONLY);
        Ok(Self { connection, monitor, is_read_only, has_deferred_keys, has_changed_schema: false })
    }

    /// Returns whether the schema in memory is still the one that a new connection would load.
    pub fn is_reusable(&self) -> bool {
        !self.has_changed_schema
    }

    /// Returns whether the last request is valid without a commit, which checks deferred keys.
    pub fn can_share_transaction(&self) -> bool {
        !self.has_deferred_keys && !self.has_changed_schema
    }

    /// A transaction sees the data as of its first read, which also reloads the schema if needed.
    pub fn begin(&self) -> io::Result<()> {
        let begin = "BEGIN; SELECT 1 FROM sqlite_schema LIMIT 0";
        self.connection.execute_batch(begin).map_err(io_error)
    }

    /// Runs a query in the open transaction, and ends it.
    pub fn read(&mut self, statements: &[Statement]) -> io::Result<Response> {
        let result = self.run(statements, READ_STEPS_MAX, ROW_BYTES_MAX);
        self.roll_back()?;
        match result {
            Ok(outputs) => Ok(Ok(outputs)),
            Err(failure) if failure.is(ErrorCode::OutOfMemory) => Ok(Err(out_of_memory())),
            Err(failure) => failure.into_message().map(Err),
        }
    }

    /// Ends the transaction, unless an error has already done so.
    pub fn roll_back(&self) -> io::Result<()> {
        if self.connection.is_autocommit() {
            return Ok(());
        }
        self.connection.execute_batch("ROLLBACK").map_err(io_error)
    }

    /// Runs the statements in the open transaction, and stops at the first error.
    pub fn run(
        &mut self,
        statements: &[Statement],
        steps_max: i32,
        row_bytes: i32,
    ) -> Result<Vec<Output>, Failure> {
        *self.monitor.lock() = Some(Monitor::new(steps_max, statements.len()));
        let mut response_bytes = 0;
        let outputs = (1..).zip(statements).map(|(number, statement)| {
            let result = self.run_statement(statement, row_bytes, &mut response_bytes);
            self.explain(result).map_err(|error| Failure(number, error))
        });
        let outputs = outputs.collect();
        self.has_changed_schema |= self.monitor.lock().take().is_some_and(|m| m.changes_schema());
        outputs
    }

    fn run_statement(
        &self,
        statement: &Statement,
        row_bytes: i32,
        response_bytes: &mut usize,
    ) -> rusqlite::Result<Output> {
        self.monitor.with(Monitor::start_statement);
        let prepared = self.prepare(&statement.sql)?;
        // The limit also applies to SQLite's own strings, which it builds to compile or to create.
        if self.monitor.with(|monitor| monitor.creates()) == Some(false) {
            self.connection.set_limit(SQLITE_LIMIT_LENGTH, row_bytes)?;
        }
        let changes_before = self.connection.total_changes();
        let rows = collect_rows(prepared, &statement.params, response_bytes);
        self.connection.set_limit(SQLITE_LIMIT_LENGTH, ROW_BYTES_MAX)?;
        Ok(Output { rows: rows?, changes: self.connection.total_changes() - changes_before })
    }

    fn prepare(&self, sql: &str) -> rusqlite::Result<rusqlite::Statement<'_>> {
        if sql.contains('\0') {
            // SQLite would ignore the rest.
            return Err(rejected("a NUL character is not allowed"));
        }
        // Virtual tables keep state in the connection, and can report bad input as a fault.
        let mut flags = PrepFlags::empty();
        flags.set(PrepFlags::SQLITE_PREPARE_NO_VTAB, !self.is_read_only);
        let prepared = self.connection.prepare_with_flags(sql, flags)?;
        if prepared.is_explain() != 0 {
            // Its output contains memory addresses.
            Err(rejected("EXPLAIN is not allowed"))
        } else if self.is_read_only && !prepared.readonly() {
            Err(rejected("a query cannot write"))
        } else {
            Ok(prepared)
        }
    }

    /// Replaces the result of a statement if the client is at fault, but SQLite does not show that.
    fn explain(&self, result: rusqlite::Result<Output>) -> rusqlite::Result<Output> {
        if let Some(violation) = self.monitor.with(|monitor| monitor.violation()).flatten() {
            return Err(rejected(&violation));
        }
        // SQLite rewrites a new definition and parses it again. It reports a failure as corruption,
        // and only the message distinguishes that from a corrupt page.
        if let Err(error) = &result
            && self.monitor.with(|monitor| monitor.creates()) == Some(true)
            && error.to_string().starts_with("malformed database schema")
        {
            return Err(rejected(&format!("{error}; quote the name if it is a keyword")));
        }
        result
    }
}

impl Shared {
    fn attach(&self, connection: &mut Connection) -> rusqlite::Result<()> {
        let shared = self.clone();
        connection.authorizer(Some(move |context: AuthContext<'_>| {
            shared.with(|monitor| monitor.authorize(context)).unwrap_or(Authorization::Allow)
        }))?;
        let shared = self.clone();
        connection.update_hook(Some(move |_: Action, _: &str, _: &str, rowid| {
            shared.with(|monitor| monitor.check_rowid(rowid));
        }))?;
        let shared = self.clone();
        let should_interrupt = move || shared.with(Monitor::count_steps).unwrap_or(false);
        connection.progress_handler(STEPS_PER_CHECK, Some(should_interrupt))
    }

    /// Returns `None` between requests.
    fn with<T>(&self, call: impl FnOnce(&mut Monitor) -> T) -> Option<T> {
        self.lock().as_mut().map(call)
    }

    fn lock(&self) -> MutexGuard<'_, Option<Monitor>> {
        self.0.lock().expect("not poisoned")
    }
}

impl Failure {
    pub fn is(&self, code: ErrorCode) -> bool {
        self.1.sqlite_error_code() == Some(code)
    }

    /// Returns whether SQLite has reached its own limit, because the system still has memory.
    pub fn is_at_memory_limit(&self) -> bool {
        self.is(ErrorCode::OutOfMemory) && {
            let mut probe = Vec::<u8>::new();
            let reserved = probe.try_reserve(2 * HEAP_BYTES_MAX as usize);
            // The optimizer would otherwise remove the allocation.
            black_box(&probe);
            reserved.is_ok()
        }
    }

    /// Fails unless the SQL has caused the error.
    pub fn into_message(self) -> io::Result<String> {
        Ok(format!("statement {}: {}", self.0, sql_error(self.1)?))
    }
}

fn collect_rows(
    mut prepared: rusqlite::Statement<'_>,
    params: &[Value],
    response_bytes: &mut usize,
) -> rusqlite::Result<Vec<Vec<Value>>> {
    let columns = prepared.column_count();
    let mut cursor = prepared.query(params_from_iter(params))?;
    let mut rows = Vec::new();
    while let Some(row) = cursor.next()? {
        let values = (0..columns).map(|column| match row.get_ref(column)? {
            ValueRef::Text(bytes) if str::from_utf8(bytes).is_err() => {
                Err(rejected("a text is not valid UTF-8; cast it to BLOB"))
            }
            value => Ok(Value::from(value)),
        });
        let values: Vec<Value> = values.collect::<Result<_, _>>()?;
        *response_bytes += values.iter().map(Value::size).sum::<usize>();
        if *response_bytes > RESPONSE_BYTES_MAX {
            let message = format!("the response is too large (limit: {RESPONSE_BYTES_MAX} bytes)");
            return Err(rejected(&message));
        }
        rows.push(values);
    }
    Ok(rows)
}

pub fn out_of_memory() -> String {
    format!("SQLite has run out of memory (limit for all requests: {HEAP_BYTES_MAX} bytes)")
}

fn rejected(message: &str) -> rusqlite::Error {
    rusqlite::Error::UserFunctionError(message.into())
}

/// Returns the message of an error that the SQL has caused, and fails for any other error.
pub fn sql_error(error: rusqlite::Error) -> io::Result<String> {
    use ErrorCode::{ConstraintViolation, InternalMalfunction, TooBig, TypeMismatch, Unknown};
    match error.sqlite_error_code() {
        // `Unknown` stands for invalid SQL, and `InternalMalfunction` for a query without a plan.
        None
        | Some(Unknown | InternalMalfunction | ConstraintViolation | TooBig | TypeMismatch) => {
            Ok(error.to_string())
        }
        Some(_) => Err(io_error(error)),
    }
}

/// Selects the library's reaction: it waits for disk space, file descriptors or memory, repairs
/// corruption, or else stops.
pub fn io_error(error: rusqlite::Error) -> io::Error {
    match error.sqlite_error_code() {
        Some(ErrorCode::DiskFull) => io::Error::new(ErrorKind::StorageFull, error),
        Some(ErrorCode::CannotOpen | ErrorCode::OutOfMemory) => {
            io::Error::new(ErrorKind::QuotaExceeded, error)
        }
        Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase) => {
            io::Error::new(ErrorKind::InvalidData, error)
        }
        _ => fatal(error),
    }
}

impl Value {
    fn size(&self) -> usize {
        match self {
            Self::Text(text) => size_of::<Self>() + text.len(),
            Self::Blob(bytes) => size_of::<Self>() + bytes.len(),
            _ => size_of::<Self>(),
        }
    }
}

impl From<ValueRef<'_>> for Value {
    fn from(value: ValueRef<'_>) -> Self {
        match value {
            ValueRef::Null => Self::Null,
            ValueRef::Integer(number) => Self::Integer(number),
            ValueRef::Real(number) => Self::Real(number),
            ValueRef::Text(bytes) => Self::Text(String::from_utf8_lossy(bytes).into()),
            ValueRef::Blob(bytes) => Self::Blob(bytes.into()),
        }
    }
}

impl ToSql for Value {
    fn to_sql(&self, parameter: Assign<'_>) -> rusqlite::Result<()> {
        match self {
            Self::Null => rusqlite::types::Null.to_sql(parameter),
            Self::Integer(number) => number.to_sql(parameter),
            Self::Real(number) => number.to_sql(parameter),
            Self::Text(text) => text.to_sql(parameter),
            Self::Blob(bytes) => bytes.to_sql(parameter),
        }
    }
}

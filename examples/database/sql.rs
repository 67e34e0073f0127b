//! Runs a client's SQL so that its result depends only on the contents of the database.
//!
//! Each request gets a new connection, because the caches and counters of an old one would differ
//! between a replica that has restarted and one that has not. For the same reason, all replicas
//! must run the same version of SQLite with the same limits.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::{Arc, OnceLock};

use littleraft::raw::fatal;
use rusqlite::fallible_iterator::FallibleIterator;
use rusqlite::functions::FunctionFlags;
use rusqlite::hooks::{Action, AuthAction, AuthContext, Authorization};
use rusqlite::limits::Limit;
use rusqlite::types::{Assign, ValueRef};
use rusqlite::{Batch, Connection, ErrorCode, OpenFlags, ToSql, params_from_iter};
use serde::{Deserialize, Serialize};

/// The allowed functions, none of which reads a clock, a random number or the connection's state.
/// The JSON functions are missing because they can corrupt an index: they treat a value differently
/// before and after it is stored.
const FUNCTIONS: &str = "abs avg char coalesce concat concat_ws count dense_rank glob group_concat \
    hex ifnull iif instr lag lead length like lower ltrim max min nullif rank replace round \
    row_number rtrim sign substr substring sum total trim typeof unhex unicode upper";

/// These limit the cost of one instruction, and the depth of SQLite's recursion on our stack.
const LIMITS: [(Limit, i32); 7] = [
    (Limit::SQLITE_LIMIT_LENGTH, 64 << 10),
    (Limit::SQLITE_LIMIT_SQL_LENGTH, 10_000),
    (Limit::SQLITE_LIMIT_LIKE_PATTERN_LENGTH, 100),
    (Limit::SQLITE_LIMIT_COLUMN, 64),
    (Limit::SQLITE_LIMIT_EXPR_DEPTH, 20),
    (Limit::SQLITE_LIMIT_COMPOUND_SELECT, 10),
    (Limit::SQLITE_LIMIT_TRIGGER_DEPTH, 10),
];

/// The limits for the instructions of SQLite's virtual machine in one request. Unlike a timeout,
/// they end a statement at the same point on every replica.
const WRITE_STEPS_MAX: i32 = 1_000_000;
const READ_STEPS_MAX: i32 = 100_000_000;
const STEPS_PER_CHECK: i32 = 100;
const RESPONSE_BYTES_MAX: usize = 8 << 20;

#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Statement {
    pub sql: String,
    #[serde(default)]
    pub params: Vec<Value>,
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
    pub rows: Vec<Vec<Value>>,
    /// The number of rows that the statement and its triggers have changed.
    pub changes: u64,
}

/// The output of each statement, or the message of an SQL error.
pub type Response = Result<Vec<Output>, String>;

/// Opens a connection on which only the allowed functions work.
pub fn connect(path: &Path, flags: OpenFlags) -> rusqlite::Result<Connection> {
    let connection = Connection::open_with_flags(path, flags)?;
    let mut functions: Vec<(String, i32)> = Vec::new();
    connection.pragma_query(None, "function_list", |row| {
        functions.push((row.get("name")?, row.get("narg")?));
        Ok(())
    })?;
    // Unlike the authorizer, this also covers the expressions that are stored in the schema.
    for (name, arguments) in functions {
        if !FUNCTIONS.split(' ').any(|allowed| allowed == name) {
            let message = format!("function {name}() is not allowed");
            let flags = FunctionFlags::SQLITE_UTF8;
            connection.create_scalar_function(&*name, arguments.max(-1), flags, move |_| {
                Err::<bool, _>(rusqlite::Error::UserFunctionError(message.clone().into()))
            })?;
        }
    }
    for (limit, value) in LIMITS {
        connection.set_limit(limit, value)?;
    }
    Ok(connection)
}

/// Runs the statements in the connection's open transaction, and stops at the first error.
///
/// An SQL error is the same on all replicas, so it is a response. An I/O error is not, so it is
/// returned as an error. After either one, the caller must drop the connection to roll back.
pub fn run(connection: &mut Connection, statements: &[Statement]) -> io::Result<Response> {
    let mut request = Request::new(connection).map_err(io_error)?;
    let mut outputs = Vec::new();
    for (number, statement) in (1..).zip(statements) {
        let result = request.run(statement);
        let message = match (request.violation.get(), result) {
            (Some(violation), _) => violation.clone(),
            (None, Err(error)) => sql_error(error)?,
            (None, Ok(output)) => {
                outputs.push(output);
                continue;
            }
        };
        return Ok(Err(format!("statement {number}: {message}")));
    }
    request.finish().map_err(io_error)?;
    Ok(Ok(outputs))
}

/// A connection with the hooks that enforce the rules.
struct Request<'a> {
    connection: &'a mut Connection,
    is_read_only: bool,
    /// The first rule that the request has broken.
    violation: Arc<OnceLock<String>>,
    response_bytes: usize,
}

impl<'a> Request<'a> {
    fn new(connection: &'a mut Connection) -> rusqlite::Result<Self> {
        let is_read_only = connection.is_readonly("main")?;
        let violation = Arc::new(OnceLock::new());

        let limit = if is_read_only { READ_STEPS_MAX } else { WRITE_STEPS_MAX };
        let mut steps = 0;
        let found = violation.clone();
        let should_interrupt = move || {
            steps += STEPS_PER_CHECK;
            if steps > limit {
                found.get_or_init(|| format!("the request is too long (limit: {limit} steps)"));
            }
            found.get().is_some()
        };
        connection.progress_handler(STEPS_PER_CHECK, Some(should_interrupt))?;

        // Once a table has the largest rowid, SQLite chooses the next ones at random.
        let found = violation.clone();
        connection.update_hook(Some(move |_: Action, _: &str, _: &str, rowid| {
            if rowid == i64::MAX {
                found.get_or_init(|| format!("rowid {rowid} is not allowed"));
            }
        }))?;
        Ok(Self { connection, is_read_only, violation, response_bytes: 0 })
    }

    fn run(&mut self, statement: &Statement) -> rusqlite::Result<Output> {
        self.connection.authorizer(Some(authorizer(self.violation.clone())))?;
        let mut batch = Batch::new(self.connection, &statement.sql);
        let mut prepared = batch.next()?.ok_or(rusqlite::Error::Empty)?;
        if !matches!(batch.next(), Ok(None)) {
            return Err(rusqlite::Error::MultipleStatement);
        } else if prepared.is_explain() != 0 {
            // Its output contains memory addresses.
            return Err(rejected("EXPLAIN is not allowed"));
        } else if self.is_read_only && !prepared.readonly() {
            return Err(rejected("a query cannot write"));
        }

        let changes_before = self.connection.total_changes();
        let columns = prepared.column_count();
        let mut cursor = prepared.query(params_from_iter(&statement.params))?;
        let mut rows = Vec::new();
        while let Some(row) = cursor.next()? {
            let values = (0..columns).map(|column| row.get_ref(column).map(Value::from));
            let values: Vec<Value> = values.collect::<Result<_, _>>()?;
            self.response_bytes += values.iter().map(Value::size).sum::<usize>();
            if self.response_bytes > RESPONSE_BYTES_MAX {
                let message =
                    format!("the response is too large (limit: {RESPONSE_BYTES_MAX} bytes)");
                return Err(rejected(&message));
            }
            rows.push(values);
        }
        let changes = self.connection.total_changes() - changes_before;
        Ok(Output { rows, changes })
    }

    /// Lifts the rules, so that the caller can end the transaction.
    fn finish(self) -> rusqlite::Result<()> {
        self.connection.progress_handler(0, None::<fn() -> bool>)?;
        self.connection.authorizer(None::<fn(AuthContext<'_>) -> Authorization>)
    }
}

/// Returns the authorizer for one statement, which denies every action that it does not list.
fn authorizer(violation: Arc<OnceLock<String>>) -> impl FnMut(AuthContext<'_>) -> Authorization {
    use AuthAction::*;
    let mut creates_table = false;
    move |context| {
        let denied = match context.action {
            // An exhausted sequence has the same error code as a full disk.
            CreateTable { table_name: "sqlite_sequence" } => "AUTOINCREMENT",
            CreateTable { .. } => {
                creates_table = true;
                return Authorization::Allow;
            }
            // It would store the random names that SQLite gives to duplicate columns.
            Select if creates_table => "CREATE TABLE ... AS SELECT",
            Select
            | Read { .. }
            | Recursive
            | Function { .. }
            | Insert { .. }
            | Update { .. }
            | Delete { .. }
            | DropTable { .. }
            | CreateIndex { .. }
            | Reindex { .. }
            | DropIndex { .. }
            | CreateTrigger { .. }
            | DropTrigger { .. } => return Authorization::Allow,
            // It can call the original functions, and change the meaning of an existing index.
            AlterTable { .. } => "ALTER TABLE",
            // No limit applies to the depth of nested views.
            CreateView { .. } => "CREATE VIEW",
            Pragma { .. } => "PRAGMA",
            Transaction { .. } | Savepoint { .. } => "transaction control",
            _ => "this kind of statement",
        };
        violation.get_or_init(|| format!("{denied} is not allowed"));
        Authorization::Deny
    }
}

fn rejected(message: &str) -> rusqlite::Error {
    rusqlite::Error::UserFunctionError(message.into())
}

/// Returns the message of an error that the SQL has caused, and fails for any other error.
pub fn sql_error(error: rusqlite::Error) -> io::Result<String> {
    use ErrorCode::{ConstraintViolation, TooBig, TypeMismatch, Unknown};
    match error.sqlite_error_code() {
        // `Unknown` is `SQLITE_ERROR`, which stands for invalid SQL.
        None | Some(Unknown | ConstraintViolation | TooBig | TypeMismatch) => Ok(error.to_string()),
        Some(_) => Err(io_error(error)),
    }
}

/// Selects the library's reaction: it waits for disk space, repairs corruption, or else stops.
pub fn io_error(error: rusqlite::Error) -> io::Error {
    match error.sqlite_error_code() {
        Some(ErrorCode::DiskFull) => io::Error::new(ErrorKind::StorageFull, error),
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

//! Executes requests in Hrana, the libSQL protocol, over HTTP. All Hrana requests in one HTTP
//! request run in the same session. The protocol is specified at
//! <https://github.com/tursodatabase/libsql/blob/main/docs/HRANA_3_SPEC.md>.

use std::collections::HashMap;
use std::sync::Arc;

use libsql_hrana::proto::{
    Batch, BatchCond, BatchResult, BatchStreamResp, CloseSqlStreamResp, CloseStreamResp, Col,
    DescribeCol, DescribeParam, DescribeResult, DescribeStreamResp, Error, ExecuteStreamResp,
    GetAutocommitStreamResp, Row, SequenceStreamResp, Stmt, StmtResult, StoreSqlStreamResp,
    StreamRequest, StreamResponse, StreamResult,
};
use rusqlite::{Column, Statement};

use crate::codes;
use crate::failure::Failure;
use crate::statements::client::Prepared;
use crate::statements::statistics::Statistics;
use crate::statements::{memory, value};

/// The maximum size of the rows, columns and errors in one response, in bytes.
const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// The maximum number of SQL texts that a stream may store.
const TEXTS_MAX: usize = 1_000;
/// The maximum total size of a stream's stored SQL texts.
const TEXTS_BYTES_MAX: usize = 64 << 20;

/// A callback that runs a prepared statement.
pub type Run<'a, T> = &'a mut dyn FnMut(&mut Prepared<'_>) -> Result<T, Failure>;

/// An executor for the statements of one client.
pub trait Statements {
    /// Executes one statement. `run` binds its arguments and collects its rows.
    ///
    /// # Errors
    /// Returns an error if the statement fails, or its changes cannot be committed.
    fn execute<T: Default>(&mut self, sql: &str, run: Run<'_, T>) -> Result<T, Failure>;

    /// Executes a script, stopping at the first statement that fails.
    ///
    /// # Errors
    /// See [`execute`](Self::execute).
    fn execute_all(&mut self, sql: &str) -> Result<(), Failure>;

    /// Inspects a statement without executing it.
    ///
    /// # Errors
    /// Returns an error if the statement cannot be prepared.
    fn describe<T>(&mut self, sql: &str, inspect: fn(&Statement<'_>) -> T) -> Result<T, Failure>;

    /// Returns whether the client has no open transaction.
    fn is_autocommit(&self) -> bool;

    /// Returns the client's protocol state.
    fn stream(&mut self) -> &mut Stream;
}

/// The protocol state of one client.
pub struct Stream {
    /// The SQL texts that the client has stored, by ID.
    pub texts: HashMap<i32, String>,
    /// The size of the current response.
    pub response_bytes: usize,
    /// Whether the client has closed the stream.
    pub is_closed: bool,
    statistics: Arc<Statistics>,
}

impl Stream {
    /// Creates the stream of a new client.
    pub fn new(statistics: &Arc<Statistics>) -> Self {
        Self {
            texts: HashMap::new(),
            response_bytes: 0,
            is_closed: false,
            statistics: Arc::clone(statistics),
        }
    }
}

/// Executes one request.
pub fn handle(session: &mut impl Statements, request: &StreamRequest) -> StreamResult {
    if matches!(request, StreamRequest::Close(_)) {
        session.stream().is_closed = true;
        let response = StreamResponse::Close(CloseStreamResp {});
        return StreamResult::Ok { response };
    }
    if session.stream().is_closed {
        let closed = Failure::new(
            codes::STREAM_CLOSED,
            "the stream was closed by an earlier request",
        );
        return StreamResult::Error {
            error: error(closed),
        };
    }
    match respond(session, request) {
        Ok(response) => StreamResult::Ok { response },
        Err(failure) => StreamResult::Error {
            error: counted_error(session.stream(), failure),
        },
    }
}

/// Converts a failure to a Hrana error.
pub fn error(failure: Failure) -> Error {
    Error {
        message: failure.message,
        code: failure.code.to_owned(),
    }
}

/// Like [`error`], but omits the message if the response has no room for it.
fn counted_error(stream: &mut Stream, mut failure: Failure) -> Error {
    if let Err(too_large) = add_response_bytes(&mut stream.response_bytes, failure.message.len()) {
        failure.message = too_large.message;
    }
    error(failure)
}

/// Adds to the size of a response, unless that would exceed the limit.
fn add_response_bytes(total: &mut usize, bytes: usize) -> Result<(), Failure> {
    if *total + bytes > RESPONSE_BYTES_MAX {
        let text = format!("response too large (limit: {RESPONSE_BYTES_MAX} bytes)");
        return Err(Failure::new(codes::RESPONSE_TOO_LARGE, text));
    }
    *total += bytes;
    Ok(())
}

/// Returns the size of a statement's result columns.
fn column_bytes(statement: &Statement<'_>) -> usize {
    let bytes = |column: Column<'_>| {
        size_of::<Col>() + column.name().len() + column.decl_type().map_or(0, str::len)
    };
    statement.columns().map(bytes).sum()
}

fn respond(
    session: &mut impl Statements,
    request: &StreamRequest,
) -> Result<StreamResponse, Failure> {
    Ok(match request {
        StreamRequest::Execute(request) => {
            let result = execute(session, &request.stmt)?;
            StreamResponse::Execute(ExecuteStreamResp { result })
        }
        StreamRequest::Batch(request) => {
            let result = batch(session, &request.batch);
            StreamResponse::Batch(BatchStreamResp { result })
        }
        StreamRequest::Sequence(request) => {
            let sql = text(session.stream(), &request.sql, request.sql_id)?;
            let statistics = Arc::clone(&session.stream().statistics);
            statistics.measure(|| session.execute_all(&sql))?;
            StreamResponse::Sequence(SequenceStreamResp {})
        }
        StreamRequest::Describe(request) => {
            let sql = text(session.stream(), &request.sql, request.sql_id)?;
            let (result, bytes) = session.describe(&sql, describe)?;
            add_response_bytes(&mut session.stream().response_bytes, bytes)?;
            StreamResponse::Describe(DescribeStreamResp { result })
        }
        StreamRequest::StoreSql(request) => {
            let texts = &mut session.stream().texts;
            let bytes: usize = texts.values().map(String::len).sum();
            if texts.len() >= TEXTS_MAX || bytes + request.sql.len() > TEXTS_BYTES_MAX {
                let text = format!(
                    "too many stored SQL texts (limit: {TEXTS_MAX} texts and {TEXTS_BYTES_MAX} \
                     bytes per stream)"
                );
                return Err(Failure::new(codes::SQL_STORE_FULL, text));
            }
            if texts.contains_key(&request.sql_id) {
                let text = format!("SQL text {} already exists", request.sql_id);
                return Err(Failure::new(codes::SQL_EXISTS, text));
            }
            texts.insert(request.sql_id, request.sql.clone());
            StreamResponse::StoreSql(StoreSqlStreamResp {})
        }
        StreamRequest::CloseSql(request) => {
            session.stream().texts.remove(&request.sql_id);
            StreamResponse::CloseSql(CloseSqlStreamResp {})
        }
        StreamRequest::GetAutocommit(_) => {
            let is_autocommit = session.is_autocommit();
            StreamResponse::GetAutocommit(GetAutocommitStreamResp { is_autocommit })
        }
        StreamRequest::Close(_) | StreamRequest::None => {
            return Err(Failure::new(codes::UNKNOWN_REQUEST, "unknown request type"));
        }
    })
}

/// Resolves a statement that is given either as SQL or as the ID of a stored text.
fn text(stream: &Stream, sql: &Option<String>, sql_id: Option<i32>) -> Result<String, Failure> {
    let stored = || stream.texts.get(&sql_id?);
    let Some(sql) = sql.as_ref().or_else(stored) else {
        let text = "the request has neither `sql` nor a known `sql_id`";
        return Err(Failure::new(codes::SQL_NOT_FOUND, text));
    };
    // SQLite would ignore everything after a NUL byte, such as a `WHERE` clause.
    if sql.contains('\0') {
        let text = "SQL string contains a NUL byte; pass such a value as an argument";
        return Err(Failure::new(codes::SQL_PARSE_ERROR, text));
    }
    Ok(sql.clone())
}

fn execute(session: &mut impl Statements, statement: &Stmt) -> Result<StmtResult, Failure> {
    let stream = session.stream();
    let sql = text(stream, &statement.sql, statement.sql_id)?;
    let mut bytes = stream.response_bytes;
    let statistics = Arc::clone(&stream.statistics);
    let wants_rows = statement.want_rows.unwrap_or(true);
    let result = session.execute(&sql, &mut |prepared| {
        value::bind(
            &mut prepared.statement,
            &statement.args,
            &statement.named_args,
        )?;
        statistics.measure(|| run(prepared, wants_rows, &mut bytes).map(Some))
    })?;
    session.stream().response_bytes = bytes;
    // A statement that only begins or ends a transaction has no rows.
    Ok(result.unwrap_or_else(empty_result))
}

fn empty_result() -> StmtResult {
    StmtResult {
        cols: Vec::new(),
        rows: Vec::new(),
        affected_row_count: 0,
        last_insert_rowid: None,
        replication_index: None,
        rows_read: 0,
        rows_written: 0,
        query_duration_ms: 0.0,
    }
}

/// Runs a statement and adds the size of its result to `bytes`.
fn run(
    prepared: &mut Prepared<'_>,
    wants_rows: bool,
    bytes: &mut usize,
) -> Result<StmtResult, Failure> {
    let Prepared {
        connection,
        statement,
        info,
    } = prepared;
    add_response_bytes(bytes, column_bytes(statement))?;
    let mut rows = Vec::new();
    let mut found = statement.raw_query();
    while let Some(row) = found.next()? {
        if !wants_rows {
            continue;
        }
        let mut values = Vec::new();
        for column in 0..row.as_ref().column_count() {
            // `rusqlite` panics if SQLite cannot allocate the value. `RESPONSE_BYTES_MAX` applies
            // instead.
            let value = value::from_sqlite(memory::unlimited(|| row.get_ref(column))?);
            add_response_bytes(bytes, value::bytes(&value))?;
            values.push(value);
        }
        rows.push(Row { values });
    }
    drop(found);
    // SQLite re-prepares a statement if the schema changed before its first step, so the columns
    // must be read after the statement has run.
    let cols = statement.columns().map(|column| Col {
        name: Some(column.name().to_owned()),
        decltype: column.decl_type().map(str::to_owned),
    });
    Ok(StmtResult {
        cols: cols.collect(),
        rows,
        affected_row_count: if info.changes {
            connection.changes()
        } else {
            0
        },
        last_insert_rowid: info.inserts.then(|| connection.last_insert_rowid()),
        ..empty_result()
    })
}

/// Returns the description of a statement, and its size.
fn describe(statement: &Statement<'_>) -> (DescribeResult, usize) {
    let names = (1..=statement.parameter_count()).map(|index| statement.parameter_name(index));
    let bytes = |name: Option<&str>| size_of::<DescribeParam>() + name.map_or(0, str::len);
    let bytes = column_bytes(statement) + names.clone().map(bytes).sum::<usize>();
    let result = DescribeResult {
        params: names
            .map(|name| DescribeParam {
                name: name.map(str::to_owned),
            })
            .collect(),
        cols: statement
            .columns()
            .map(|column| DescribeCol {
                name: column.name().to_owned(),
                decltype: column.decl_type().map(str::to_owned),
            })
            .collect(),
        is_explain: statement.is_explain() != 0,
        is_readonly: statement.readonly(),
    };
    (result, bytes)
}

/// Executes a batch, in which each step can depend on the results of earlier ones.
pub fn batch(session: &mut impl Statements, batch: &Batch) -> BatchResult {
    let mut result = BatchResult::default();
    for step in &batch.steps {
        let condition = step.condition.as_ref();
        let outcome = condition
            .is_none_or(|condition| holds(condition, &result, session))
            .then(|| execute(session, &step.stmt));
        let (step_result, step_error) = match outcome {
            Some(Ok(step_result)) => (Some(step_result), None),
            Some(Err(failure)) => (None, Some(counted_error(session.stream(), failure))),
            None => (None, None),
        };
        result.step_results.push(step_result);
        result.step_errors.push(step_error);
    }
    result
}

fn holds(condition: &BatchCond, result: &BatchResult, session: &impl Statements) -> bool {
    match condition {
        BatchCond::None => false,
        BatchCond::Ok { step } => matches!(result.step_results.get(*step as usize), Some(Some(_))),
        BatchCond::Error { step } => {
            matches!(result.step_errors.get(*step as usize), Some(Some(_)))
        }
        BatchCond::Not { cond } => !holds(cond, result, session),
        BatchCond::And(list) => list.conds.iter().all(|inner| holds(inner, result, session)),
        BatchCond::Or(list) => list.conds.iter().any(|inner| holds(inner, result, session)),
        BatchCond::IsAutocommit {} => session.is_autocommit(),
    }
}

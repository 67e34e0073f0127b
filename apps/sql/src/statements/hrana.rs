//! Requests of libSQL's protocol *Hrana*, over HTTP: many in one call, on one session.
//! <https://github.com/tursodatabase/libsql/blob/main/docs/HRANA_3_SPEC.md> describes it.

use libsql_hrana::proto::{
    Batch, BatchCond, BatchResult, BatchStreamResp, CloseSqlStreamResp, CloseStreamResp, Col,
    DescribeCol, DescribeParam, DescribeResult, DescribeStreamResp, Error, ExecuteStreamResp,
    GetAutocommitStreamResp, Row, SequenceStreamResp, Stmt, StmtResult, StoreSqlStreamResp,
    StreamRequest, StreamResponse, StreamResult,
};
use rusqlite::Statement;

use crate::failure::Failure;
use crate::statements::client::Prepared;
use crate::statements::session::Session;
use crate::statements::value;

/// The most that the answer to one call may contain, in bytes.
const ANSWER_MAX: usize = 64 << 20;
/// The most texts that a client may store.
const TEXTS_MAX: usize = 1_000;
/// The most bytes of these texts together.
const TEXTS_BYTES_MAX: usize = 64 << 20;

/// Carries out one request. Returns `None` as the session if the client has closed it.
pub fn answer(session: &mut Option<Session>, request: StreamRequest) -> StreamResult {
    if matches!(request, StreamRequest::Close(_)) {
        *session = None;
        let response = StreamResponse::Close(CloseStreamResp {});
        return StreamResult::Ok { response };
    }
    let Some(session) = session else {
        let closed = Failure::new(
            "STREAM_CLOSED",
            "the request comes after the one that has closed the stream",
        );
        return StreamResult::Error {
            error: error(closed),
        };
    };
    match respond(session, request) {
        Ok(response) => StreamResult::Ok { response },
        Err(failure) => StreamResult::Error {
            error: error(failure),
        },
    }
}

/// Returns a failure as clients get it.
pub fn error(failure: Failure) -> Error {
    Error {
        message: failure.message,
        code: failure.code.to_owned(),
    }
}

fn respond(session: &mut Session, request: StreamRequest) -> Result<StreamResponse, Failure> {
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
            let sql = text(session, request.sql, request.sql_id)?;
            session.execute_all(&sql)?;
            StreamResponse::Sequence(SequenceStreamResp {})
        }
        StreamRequest::Describe(request) => {
            let sql = text(session, request.sql, request.sql_id)?;
            let result = session.describe(&sql, describe)?;
            StreamResponse::Describe(DescribeStreamResp { result })
        }
        StreamRequest::StoreSql(request) => {
            let bytes: usize = session.texts.values().map(String::len).sum();
            if session.texts.len() >= TEXTS_MAX || bytes + request.sql.len() > TEXTS_BYTES_MAX {
                let text = format!(
                    "a stream may store {TEXTS_MAX} texts of {TEXTS_BYTES_MAX} bytes together at most"
                );
                return Err(Failure::new("SQL_STORE_FULL", text));
            }
            if session.texts.contains_key(&request.sql_id) {
                let text = format!("SQL text {} already exists", request.sql_id);
                return Err(Failure::new("SQL_EXISTS", text));
            }
            session.texts.insert(request.sql_id, request.sql);
            StreamResponse::StoreSql(StoreSqlStreamResp {})
        }
        StreamRequest::CloseSql(request) => {
            session.texts.remove(&request.sql_id);
            StreamResponse::CloseSql(CloseSqlStreamResp {})
        }
        StreamRequest::GetAutocommit(_) => {
            let is_autocommit = session.is_autocommit();
            StreamResponse::GetAutocommit(GetAutocommitStreamResp { is_autocommit })
        }
        StreamRequest::Close(_) | StreamRequest::None => {
            return Err(Failure::new(
                "UNKNOWN_REQUEST",
                "this server does not know the type of the request",
            ));
        }
    })
}

/// A statement is sent as a text, or as the number of a stored one.
fn text(session: &Session, sql: Option<String>, number: Option<i32>) -> Result<String, Failure> {
    let stored = |number| session.texts.get(&number).cloned();
    sql.or_else(|| number.and_then(stored)).ok_or_else(|| {
        Failure::new(
            "SQL_NOT_FOUND",
            "the request has neither a text nor the number of a stored one",
        )
    })
}

fn execute(session: &mut Session, statement: &Stmt) -> Result<StmtResult, Failure> {
    let sql = text(session, statement.sql.clone(), statement.sql_id)?;
    let mut bytes = session.answer_bytes;
    let result = session.execute(&sql, &mut |prepared| {
        value::bind(&mut prepared.statement, statement)?;
        run(prepared, statement.want_rows.unwrap_or(true), &mut bytes).map(Some)
    })?;
    session.answer_bytes = bytes;
    // A statement that only begins or ends a transaction has no rows.
    Ok(result.unwrap_or_else(nothing))
}

fn nothing() -> StmtResult {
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

/// Runs a statement, and adds the size of its rows to `bytes`.
fn run(
    prepared: &mut Prepared<'_>,
    wants_rows: bool,
    bytes: &mut usize,
) -> Result<StmtResult, Failure> {
    let Prepared {
        connection,
        statement,
        seen,
    } = prepared;
    let mut rows = Vec::new();
    let mut found = statement.raw_query();
    while let Some(row) = found.next()? {
        if !wants_rows {
            continue;
        }
        let values = (0..row.as_ref().column_count())
            .map(|column| Ok(value::from_sqlite(row.get_ref(column)?)));
        let values = values.collect::<rusqlite::Result<Vec<_>>>()?;
        *bytes += values.iter().map(value::bytes).sum::<usize>();
        if *bytes > ANSWER_MAX {
            let text = format!("the answer would have more than {ANSWER_MAX} bytes");
            return Err(Failure::new("RESPONSE_TOO_LARGE", text));
        }
        rows.push(Row { values });
    }
    drop(found);
    // SQLite prepares a statement again if the schema has changed before its first step. So its columns are only known now.
    let cols = statement.columns().map(|column| Col {
        name: Some(column.name().to_owned()),
        decltype: column.decl_type().map(str::to_owned),
    });
    Ok(StmtResult {
        cols: cols.collect(),
        rows,
        affected_row_count: if seen.changes {
            connection.changes()
        } else {
            0
        },
        last_insert_rowid: seen.inserts.then(|| connection.last_insert_rowid()),
        ..nothing()
    })
}

fn describe(statement: &Statement<'_>) -> DescribeResult {
    let parameters = 1..=statement.parameter_count();
    DescribeResult {
        params: parameters
            .map(|index| DescribeParam {
                name: statement.parameter_name(index).map(str::to_owned),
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
    }
}

/// Carries out statements, each under a condition on those before.
pub fn batch(session: &mut Session, batch: &Batch) -> BatchResult {
    let mut result = BatchResult::default();
    for step in &batch.steps {
        let condition = step.condition.as_ref();
        let outcome = condition
            .is_none_or(|condition| holds(condition, &result, session))
            .then(|| execute(session, &step.stmt));
        let (done, failed) = match outcome {
            Some(Ok(done)) => (Some(done), None),
            Some(Err(failure)) => (None, Some(error(failure))),
            None => (None, None),
        };
        result.step_results.push(done);
        result.step_errors.push(failed);
    }
    result
}

fn holds(condition: &BatchCond, result: &BatchResult, session: &Session) -> bool {
    match condition {
        BatchCond::None => false,
        BatchCond::Ok { step } => matches!(result.step_results.get(*step as usize), Some(Some(_))),
        BatchCond::Error { step } => {
            matches!(result.step_errors.get(*step as usize), Some(Some(_)))
        }
        BatchCond::Not { cond } => !holds(cond, result, session),
        BatchCond::And(list) => list.conds.iter().all(|it| holds(it, result, session)),
        BatchCond::Or(list) => list.conds.iter().any(|it| holds(it, result, session)),
        BatchCond::IsAutocommit {} => session.is_autocommit(),
    }
}

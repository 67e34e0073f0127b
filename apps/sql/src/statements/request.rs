//! An HTTP request with the Hrana requests in it, and the encoding of its response.

use bytes::Bytes;
use libsql_hrana::proto::{
    Batch, BatchResult, CursorEntry, CursorReqBody, CursorRespBody, PipelineReqBody,
    PipelineRespBody, StepBeginEntry, StepEndEntry, StepErrorEntry, StmtResult, StreamRequest,
    StreamResponse, StreamResult,
};
use serde::Serialize;

use crate::state::receipts::Receipt;
use crate::statements::client::Caller;
use crate::statements::hrana::{Statements, batch, handle};
use crate::statements::keywords::Verb;
use crate::statements::value;

/// One HTTP request to a Hrana endpoint.
pub struct ClientRequest {
    /// The Hrana requests.
    pub body: RequestBody,
    /// The client that is waiting for the response.
    pub caller: Caller,
    /// The term and request ID.
    pub origin: Origin,
}

/// The term in which an HTTP request reached the leader, and the request's ID if it was forwarded.
#[derive(Clone, Copy, Debug, Default)]
pub struct Origin {
    /// The only term in which the request's changes may be appended to the log.
    pub term: Option<u64>,
    /// The ID under which the forwarding replica waits for the [`Receipt`].
    pub request_id: Option<u128>,
}

impl Origin {
    /// Returns the receipt for the forwarding replica, if there is one.
    pub fn receipt(&self, response: Option<Bytes>) -> Option<Receipt> {
        self.request_id.map(|request_id| Receipt {
            request_id,
            response,
        })
    }
}

/// The body of an HTTP request.
pub enum RequestBody {
    /// A list of requests with a single JSON response.
    Pipeline(PipelineReqBody),
    /// One batch, with a response in JSON lines.
    Cursor(CursorReqBody),
}

/// The execution path for a request, chosen from the keywords of its statements. The choice affects
/// only performance, because every path handles every request correctly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExecutionPath {
    /// The request only reads, and leaves no transaction open.
    Reader,
    /// The request writes, and leaves no transaction open.
    Writer,
    /// The request needs its own connection.
    Session,
}

/// The results of the Hrana requests in one HTTP request.
pub enum Results {
    /// The results of a pipeline.
    Pipeline(Vec<StreamResult>),
    /// The results of a cursor.
    Cursor(BatchResult),
}

impl RequestBody {
    /// Returns the baton of the stream that this request continues, if any.
    pub fn baton(&self) -> Option<&str> {
        match self {
            Self::Pipeline(body) => body.baton.as_deref(),
            Self::Cursor(body) => body.baton.as_deref(),
        }
    }

    /// Returns the preferred execution path.
    pub fn execution_path(&self) -> ExecutionPath {
        let verbs = match self {
            Self::Pipeline(body) => body.requests.iter().flat_map(verbs).collect(),
            Self::Cursor(body) => verbs_of_batch(&body.batch),
        };
        let has = |verb| verbs.contains(&verb);
        let stays_open = has(Verb::Begin) && !has(Verb::Commit);
        if self.baton().is_some() || stays_open {
            ExecutionPath::Session
        } else if has(Verb::Write) || has(Verb::Define) {
            ExecutionPath::Writer
        } else if has(Verb::Other) {
            ExecutionPath::Session
        } else {
            ExecutionPath::Reader
        }
    }

    /// Executes all requests.
    pub fn dispatch(&self, session: &mut impl Statements) -> Results {
        match self {
            Self::Pipeline(body) => {
                let results = body.requests.iter().map(|request| handle(session, request));
                Results::Pipeline(results.collect())
            }
            Self::Cursor(body) => Results::Cursor(batch(session, &body.batch)),
        }
    }
}

fn verbs(request: &StreamRequest) -> Vec<Verb> {
    match request {
        StreamRequest::Execute(execute) => {
            execute.stmt.sql.iter().map(|sql| Verb::of(sql)).collect()
        }
        StreamRequest::Batch(batch) => verbs_of_batch(&batch.batch),
        StreamRequest::StoreSql(store) => vec![Verb::of(&store.sql)],
        StreamRequest::Sequence(_) => vec![Verb::Other],
        _ => Vec::new(),
    }
}

fn verbs_of_batch(batch: &Batch) -> Vec<Verb> {
    let texts = batch
        .steps
        .iter()
        .filter_map(|step| step.stmt.sql.as_deref());
    texts.map(Verb::of).collect()
}

impl Results {
    /// Encodes the response body. A baton lets the client continue its stream.
    pub fn into_bytes(self, baton: Option<String>) -> Bytes {
        let base_url = None;
        let infinities = self.infinities();
        let body = match self {
            Self::Pipeline(results) => json(&PipelineRespBody {
                baton,
                base_url,
                results,
            }),
            Self::Cursor(result) => lines(&CursorRespBody { baton, base_url }, result),
        };
        value::restore_infinities(body, &infinities).into()
    }

    /// Returns the infinite values of all rows, in the order of the response.
    fn infinities(&self) -> Vec<f64> {
        let statements: Vec<_> = match self {
            Self::Pipeline(results) => results.iter().flat_map(statement_results).collect(),
            Self::Cursor(result) => result.step_results.iter().flatten().collect(),
        };
        let rows = statements.into_iter().flat_map(|statement| &statement.rows);
        let values = rows.flat_map(|row| &row.values);
        values.filter_map(value::as_infinity).collect()
    }
}

fn statement_results(result: &StreamResult) -> Vec<&StmtResult> {
    match result {
        StreamResult::Ok {
            response: StreamResponse::Execute(execute),
        } => vec![&execute.result],
        StreamResult::Ok {
            response: StreamResponse::Batch(batch),
        } => batch.result.step_results.iter().flatten().collect(),
        _ => Vec::new(),
    }
}

fn lines(first: &CursorRespBody, result: BatchResult) -> Vec<u8> {
    let mut lines = json(first);
    let mut add = |entry: CursorEntry| {
        lines.push(b'\n');
        lines.extend(json(&entry));
    };
    let outcomes = result.step_results.into_iter().zip(result.step_errors);
    for (step, outcome) in (0..).zip(outcomes) {
        match outcome {
            (Some(step_result), _) => {
                let cols = step_result.cols;
                add(CursorEntry::StepBegin(StepBeginEntry { step, cols }));
                for row in step_result.rows {
                    add(CursorEntry::Row { row });
                }
                add(CursorEntry::StepEnd(StepEndEntry {
                    affected_row_count: step_result.affected_row_count,
                    last_insert_rowid: step_result.last_insert_rowid,
                }));
            }
            (None, Some(error)) => add(CursorEntry::StepError(StepErrorEntry { step, error })),
            (None, None) => {}
        }
    }
    lines
}

fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("response should serialize")
}

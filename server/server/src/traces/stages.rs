//! Records the stages of a write as child spans of its request.

use std::time::{Duration, Instant, SystemTime};

use little_raft::Replica;
use little_raft::error::ProposeError;
use little_raft::raw::RawStateMachine;
use little_raft::request::Stopwatch;
use little_raft::status::Stage;
use opentelemetry::KeyValue;
use opentelemetry::trace::{Span, Tracer};

use super::CallSpan;

/// Proposes a command. If the current request is traced, each stage of the proposal becomes a span.
pub(crate) async fn propose<M: RawStateMachine>(
    replica: &Replica<M>,
    command: M::Command,
) -> Result<M::Response, ProposeError> {
    let Some(call) = CallSpan::current() else {
        return replica.propose(command).await;
    };
    let started_at = (SystemTime::now(), Instant::now());
    let (applied, stopwatch) = replica.propose_timed(command);
    let mut write = Write {
        call,
        started_at,
        stopwatch,
        is_applied: false,
    };
    let applied = applied.await;
    write.is_applied = applied.is_ok();
    applied
}

/// A traced write. Its spans are created when this value is dropped rather than when the write
/// completes, because the client may disconnect before a very slow write completes.
struct Write {
    call: CallSpan,
    /// The start time on both the wall clock and the monotonic clock. Both are needed because the
    /// wall clock may jump.
    started_at: (SystemTime, Instant),
    stopwatch: Stopwatch,
    is_applied: bool,
}

impl Drop for Write {
    fn drop(&mut self) {
        let (stages, now) = (self.stopwatch.stages(), self.started_at.1.elapsed());
        for (at, &(stage, from)) in stages.iter().enumerate() {
            let end = stages.get(at + 1).map(|(_, start)| *start);
            let name = match stage {
                Some(Stage::Queued) => "queue",
                // A leader does not forward proposals.
                None if end == Some(from) => continue,
                None => "forward",
                Some(Stage::Synced) => "local fsync",
                Some(Stage::Committed) => "quorum commit",
                Some(Stage::Applied) => "apply",
            };
            self.add_span(
                name,
                from,
                end.unwrap_or(now),
                end.is_some() || self.is_applied,
            );
        }
    }
}

impl Write {
    fn add_span(&self, name: &'static str, from: Duration, to: Duration, is_finished: bool) {
        let (CallSpan { tracer, context }, started_at) = (&self.call, self.started_at.0);
        let builder = tracer.span_builder(name).with_start_time(started_at + from);
        let mut span = tracer.build_with_context(builder, context);
        if !is_finished {
            span.set_attribute(KeyValue::new("little_raft.unfinished", true));
        }
        span.end_with_timestamp(started_at + to.max(from));
    }
}

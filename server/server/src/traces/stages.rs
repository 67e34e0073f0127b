//! The stages of a write, as children of its call's span.

use std::time::{Duration, Instant, SystemTime};

use little_raft::Replica;
use little_raft::error::ProposeError;
use little_raft::internals::Stopwatch;
use little_raft::raw::RawStateMachine;
use opentelemetry::KeyValue;
use opentelemetry::trace::{Span, Tracer};

use super::CallSpan;

/// Proposes a command. If this task answers a traced call, each stage of the command becomes a span.
pub(crate) async fn propose<M: RawStateMachine>(
    replica: &Replica<M>,
    command: M::Command,
) -> Result<M::Response, ProposeError> {
    let Some(call) = CallSpan::current() else {
        return replica.propose(command).await;
    };
    let begun = (SystemTime::now(), Instant::now());
    let (applied, stopwatch) = replica.propose_timed(command);
    let mut write = Write {
        call,
        begun,
        stopwatch,
        is_applied: false,
    };
    let applied = applied.await;
    write.is_applied = applied.is_ok();
    applied
}

/// A traced write. Its spans are made when it is dropped, because the client of a very slow write leaves before the answer.
struct Write {
    call: CallSpan,
    /// On both clocks: the wall clock may jump meanwhile.
    begun: (SystemTime, Instant),
    stopwatch: Stopwatch,
    is_applied: bool,
}

impl Drop for Write {
    fn drop(&mut self) {
        let (times, now) = (self.stopwatch.times(), self.begun.1.elapsed());
        let stages = [
            ("queue", times.sent),
            ("forward", times.appended),
            ("flush here", times.flushed),
            ("flush there", times.committed),
            ("apply", self.is_applied.then_some(now)),
        ];
        let mut from = Duration::ZERO;
        for (name, end) in stages {
            // A leader forwards nothing.
            if (name, end) != ("forward", Some(from)) {
                self.add_span(name, from, end.unwrap_or(now), end.is_some());
            }
            let Some(end) = end else { return };
            from = end;
        }
    }
}

impl Write {
    fn add_span(&self, name: &'static str, from: Duration, to: Duration, is_finished: bool) {
        let (CallSpan { tracer, context }, begun) = (&self.call, self.begun.0);
        let builder = tracer.span_builder(name).with_start_time(begun + from);
        let mut span = tracer.build_with_context(builder, context);
        if !is_finished {
            span.set_attribute(KeyValue::new("little_raft.unfinished", true));
        }
        span.end_with_timestamp(begun + to.max(from));
    }
}

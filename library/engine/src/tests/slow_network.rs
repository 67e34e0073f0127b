//! Tests for request timeouts on a slow network.

use super::*;

#[test]
fn raised_election_timeout_at_most_doubles_default_deadlines() {
    let mut engine = engine(Duration::from_secs(1));
    let requests = [Some(EngineConfig::default().timeout), None].map(|timeout| {
        let (answer, pending) = Responder::new();
        let mut submission = Submission::command(bytes::Bytes::new(), answer);
        submission.timeout = timeout;
        engine.handle(START, EngineInput::Propose(submission));
        pending
    });
    let mut message = heartbeat();
    if let Body::AppendEntries(append) = &mut message.body {
        append.stamp.estimate = 9_000_000_000;
    }
    engine.handle(START, EngineInput::message(message.into()));
    for (seconds, have_expired) in [(4, [false, false]), (9, [true, false]), (10, [true, true])] {
        engine
            .take_outputs(seconds_after(START, seconds))
            .ended
            .wake_all();
        assert_eq!(requests.each_ref().map(|it| it.is_ready()), have_expired);
    }
}

//! Tests for requests on a slow or unreliable network.

use super::*;

#[test]
fn raised_election_timeout_extends_only_default_deadlines() {
    let mut engine = engine(Duration::from_secs(1));
    let requests = [Some(EngineConfig::default().timeout), None].map(|within| {
        let (answer, pending) = Answer::new();
        let mut submission = Submission::command(bytes::Bytes::new(), answer);
        submission.within = within;
        engine.step(START, EngineInput::Propose(submission));
        pending
    });
    let mut message = heartbeat();
    if let Body::AppendEntries(append) = &mut message.body {
        append.stamp.estimate = 2_000_000_000;
    }
    engine.step(START, EngineInput::message(message.into()));
    for (seconds, have_expired) in [(4, [false, false]), (9, [true, false]), (10, [true, true])] {
        engine
            .take_outputs(seconds_after(START, seconds))
            .ended
            .wake_all();
        assert_eq!(requests.each_ref().map(|it| it.is_ready()), have_expired);
    }
}

#[test]
fn each_gap_halves_the_number_of_forwarded_commands() {
    let mut engine = engine(Duration::from_secs(1));
    engine.step(START, EngineInput::message(heartbeat().into()));
    let _pending = [(); 8].map(|()| {
        let (answer, pending) = Answer::new();
        let submission = Submission::command(bytes::Bytes::new(), answer);
        engine.step(START, EngineInput::Propose(submission));
        pending
    });
    for expected in [8, 4, 2, 1, 1] {
        let messages = engine.take_outputs(START).messages;
        let numbers = Vec::from_iter(messages.iter().filter_map(|message| match &message.body {
            Body::Forward(forward) => Some(forward.number),
            _ => None,
        }));
        assert_eq!(numbers.len(), expected);
        let gap = Body::ForwardRejected(numbers[expected - 1], little_raft_core::Rejection::Gap(0));
        engine.step(START, EngineInput::message(from_2(&engine, gap).into()));
    }
}

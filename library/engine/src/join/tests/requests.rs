//! The requests that wait for a replica to enter a cluster.

use super::*;
use crate::error::{ProposeError, Rejected, Unavailable};
use crate::join::Requests;
use crate::pending::Pending;
use crate::{EngineInput, Responder, Submission};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

fn add(
    requests: &mut Requests<Nothing>,
    bytes: usize,
    seconds: Option<u64>,
) -> Pending<(), ProposeError> {
    let (answer, pending) = Responder::new();
    let mut submission = Submission::command(vec![0; bytes].into(), answer);
    submission.timeout = seconds.map(Duration::from_secs);
    requests.add(0, DEFAULT_TIMEOUT, EngineInput::Propose(submission));
    pending
}

#[test]
fn each_request_fails_at_its_deadline() {
    let mut requests = Requests::default();
    let [endless, default, short] =
        [Some(u64::MAX), None, Some(1)].map(|it| add(&mut requests, 0, it));
    requests.expire(SECOND - 1, Unavailable::NoLeader);
    assert!(!short.is_ready());
    requests.expire(SECOND, Unavailable::Repairing);
    assert!(short.is_ready() && !default.is_ready());
    let rejected = Rejected {
        by: ReplicaId(2),
        reason: "other token".into(),
    };
    requests.expire(5 * SECOND, Unavailable::Rejected(rejected.clone()));
    assert!(default.is_ready() && !endless.is_ready());
    drop(requests);
    assert_eq!(short.wait(), Err(Unavailable::Repairing.into()));
    assert_eq!(default.wait(), Err(Unavailable::Rejected(rejected).into()));
    assert_eq!(endless.wait(), Err(Unavailable::Stopped.into()));
}

#[test]
fn engine_receives_requests_in_order_with_their_remaining_time() {
    let mut requests = Requests::default();
    let _pending = [Some(9), None, Some(1)].map(|seconds| add(&mut requests, 0, seconds));
    let timeouts = requests.take(2 * SECOND).map(|request| match request {
        EngineInput::Propose(submission) => submission.timeout.map(|it| it.as_secs()),
        _ => unreachable!("only proposals were added"),
    });
    assert_eq!(Vec::from_iter(timeouts), [Some(7), None, Some(0)]);
}

#[test]
fn requests_beyond_the_limits_are_rejected() {
    for (count, bytes) in [(1 << 16, 0), (1, 64 << 20)] {
        let mut requests = Requests::default();
        assert!((0..count).all(|_| !add(&mut requests, bytes, None).is_ready()));
        let rejected = add(&mut requests, 0, None);
        assert!(rejected.is_ready());
        assert_eq!(rejected.wait(), Err(Unavailable::Busy.into()));
        requests.expire(5 * SECOND, Unavailable::NoLeader);
        assert!(!add(&mut requests, 0, None).is_ready());
    }
}

//! Application code that misbehaves while its replica stops.

use super::fixture::{Node, SECOND, outcome};
use crate::error::StopReason;

#[test]
fn waiting_in_a_callback_does_not_deadlock_the_shutdown() {
    let mut node = <Node>::scripted(SECOND);
    let replica = node.replica.clone();
    let condition = node
        .replica
        .status_when(move |status| status.stopped.is_some() && replica.stop().wait().is_ok());
    let stop = node.replica.stop();
    node.run();
    assert!(matches!(outcome(condition), Err(StopReason::Panic(_))));
    assert_eq!(outcome(stop), Ok(()));
}

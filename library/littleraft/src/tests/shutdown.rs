//! Application code that misbehaves while its replica stops.

use super::fixture::{Node, SECOND, Settings, TestDisk, outcome};
use crate::error::{FatalCause, Unavailable};

#[test]
fn waiting_in_a_callback_does_not_deadlock_the_shutdown() {
    let mut node = <Node>::scripted(SECOND);
    let replica = node.replica.clone();
    let condition = node
        .replica
        .status_when(move |status| status.stopped.is_some() && replica.stop().wait().is_ok());
    let stop = node.replica.stop();
    node.run();
    assert!(matches!(outcome(condition).unwrap_err().fatal_cause(), Some(FatalCause::Panic(_))));
    assert_eq!(outcome(stop), Ok(()));
}

struct PanicOnDrop;

impl Drop for PanicOnDrop {
    fn drop(&mut self) {
        panic!("injected panic");
    }
}

#[test]
fn panicking_destructor_leaves_no_queued_request_pending() {
    let mut node = <Node>::start(0, TestDisk::default(), &Settings::default(), SECOND);
    let previous = node.replica.read_stale(|_| ());
    let value = PanicOnDrop;
    drop(node.replica.read_stale(move |_| drop(value)));
    let next = node.replica.read_stale(|_| ());
    drop(node.replica.stop());
    node.run();
    assert_eq!(outcome(previous), Err(Unavailable::Stopped.into()));
    assert_eq!(outcome(next), Err(Unavailable::Stopped.into()));
}

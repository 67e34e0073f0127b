//! No read sees the factory's state, or a state that the replica has left before its restart.

use std::time::Duration;

use littleraft::error::{ReadError, Unavailable};
use littleraft::raw::Bytes;
use littleraft_testing::Work;

use crate::common::hosts::{Hosts, commands, propose, with_short_timeout};
use crate::common::{Journal, stop, time, wait};

fn count(journal: &Journal) -> usize {
    journal.commands.len()
}

#[test]
fn wiped_replica_shows_no_state_before_its_join() {
    let hosts = Hosts::new();
    let [first, _second, third] = hosts.start_three();
    (0..4).for_each(|_| propose(&first, "job"));
    stop([third]);
    hosts.wipe(3);
    hosts.hub().slow_down(3, Work::Apply, Duration::from_millis(200));
    let third = hosts.start(hosts.initial(3, 3));
    let watch = third.read_when(|journal| Some(count(journal)));
    let stale = third.read_stale(count);
    assert_eq!((wait(watch), wait(stale).unwrap().value), (Ok(5), 5));
}

#[test]
fn restarted_replica_shows_no_state_from_its_replay() {
    let hosts = Hosts::new();
    let [first, _second, third] = hosts.start_three();
    (0..20).for_each(|_| propose(&first, "job"));
    assert_eq!(commands(&third).len(), 21);
    // The next write stores the commit index.
    wait(first.propose(Bytes::from("last"))).unwrap();
    commands(&third);
    hosts.hub().crash(3);
    hosts.hub().isolate(3);
    hosts.hub().slow_down(3, Work::Apply, Duration::from_millis(200));
    let third = hosts.start(hosts.initial(3, 3));
    let watch = third.read_when(|journal| Some(count(journal)));
    assert!(wait(third.read_stale(count)).unwrap().value >= 21);
    assert!(wait(watch).unwrap() >= 21);
}

#[test]
fn stale_read_times_out_without_a_cluster_and_a_watch_waits() {
    let hosts = Hosts::new();
    let first = hosts.start(with_short_timeout(hosts.initial(1, 2)));
    let watch = first.read_when(|_| Some(()));
    let result = wait(first.read_stale(count));
    assert!(matches!(result, Err(ReadError::Unavailable(Unavailable::Joining(_)))), "{result:?}");
    time::sleep(Duration::from_secs(10));
    assert!(!watch.is_ready());
    let _second = hosts.start(hosts.initial(2, 2));
    assert_eq!(wait(watch), Ok(()));
}

#[test]
fn stale_read_times_out_during_a_long_replay() {
    let hosts = Hosts::new();
    let [first, _second, _third] = hosts.start_three();
    (0..20).for_each(|_| propose(&first, "job"));
    hosts.hub().crash(3);
    hosts.hub().slow_down(3, Work::Apply, Duration::from_millis(200));
    let third = hosts.start(with_short_timeout(hosts.initial(3, 3)));
    let result = wait(third.read_stale(count));
    assert!(
        matches!(result, Err(ReadError::Unavailable(Unavailable::NotReached(_)))),
        "{result:?}"
    );
}

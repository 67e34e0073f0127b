//! The application's code is named in a warning if it blocks the applier.

use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

use littleraft::disk::MemoryDisk;
use littleraft::status::Event;
use littleraft::transport::MemoryCluster;
use littleraft::{Builder, Replica};
use littleraft_testing::Work;

use crate::common::hosts::{Hosts, await_status};
use crate::common::{Journal, TIMEOUT, test_builder, until_some, wait};

const SLOW: Duration = Duration::from_millis(1500);

fn start(builder: Builder<Journal>) -> (Replica<Journal>, Receiver<String>) {
    let (sender, warnings) = mpsc::channel();
    let builder = builder.observer(move |event| {
        if let Event::Warning(text) = event
            && text.contains("has blocked")
        {
            // The receiver is gone if the test has ended.
            let _ = sender.send(text.clone());
        }
    });
    let replica = builder.start(Journal::default).unwrap();
    wait(replica.propose("first".into())).unwrap();
    (replica, warnings)
}

#[test]
fn slow_apply_is_reported_once_per_minute() {
    let hosts = Hosts::new();
    let (replica, warnings) = start(hosts.initial(1, 1));
    let first = hosts.track(replica.clone()).status().applied + 1;
    hosts.hub().slow_down(1, Work::Apply, SLOW);
    let propose = |count| assert!((0..count).all(|_| wait(replica.propose("slow".into())).is_ok()));

    propose(30);
    let [warning] = &warnings.try_iter().collect::<Vec<_>>()[..] else { panic!("one warning") };
    assert!(warning.starts_with("`apply` has blocked commands and reads for 150"), "{warning}");
    assert!(warning.ends_with(&format!(" ms at index {first}")), "{warning}");
    propose(30);
    assert_eq!(warnings.try_iter().count(), 1);

    hosts.hub().slow_down(1, Work::Apply, 3 * SLOW);
    propose(2);
    assert_eq!(warnings.try_iter().count(), 1, "a mild warning should not hide a severe one");
}

#[test]
fn many_short_calls_and_a_slow_disk_are_not_blamed_on_apply() {
    let hosts = Hosts::new();
    let (replica, warnings) = start(hosts.initial(1, 1));
    let replica = hosts.track(replica);
    hosts.hub().slow_down(1, Work::Apply, SLOW / 15);
    hosts.hub().slow_down(1, Work::Sync, SLOW);
    let proposals: Vec<_> = (0..20).map(|_| replica.propose("short".into())).collect();
    assert!(proposals.into_iter().all(|proposal| wait(proposal).is_ok()));
    assert_eq!(warnings.try_recv().ok(), None);
}

#[test]
fn apply_that_never_returns_is_reported_even_during_a_stop() {
    for is_stopping in [false, true] {
        let hosts = Hosts::new();
        let (replica, warnings) = start(hosts.initial(1, 1));
        let replica = hosts.track(replica);
        hosts.hub().slow_down(1, Work::Apply, Duration::MAX);
        let applied = replica.status().applied;
        let _proposal = replica.propose("stuck".into());
        await_status(&replica, |status| status.committed > applied);
        let _stop = is_stopping.then(|| replica.stop());
        let warning = until_some("a warning", || warnings.try_recv().ok());
        assert!(
            warning.starts_with("`apply`") && warning.ends_with("has not returned"),
            "{warning}"
        );
        hosts.hub().heal();
    }
}

/// A closure cannot let virtual time pass, so this one blocks until it has been reported.
#[test]
fn closure_is_reported_with_the_place_where_it_was_passed() {
    let builder = test_builder(1).cluster(MemoryCluster::new().link(1)).disk(MemoryDisk::new());
    let (replica, warnings) = start(builder.members([(1, "host-1")]));
    let (release, released) = mpsc::channel::<()>();
    let (read, line) = (replica.read_stale(move |_| released.recv().is_err()), line!());
    let name = format!("the closure passed to `read_stale` at {}:{line}:", file!());
    // A busy host may also delay other calls.
    let mut warnings = std::iter::repeat_with(|| warnings.recv_timeout(TIMEOUT).unwrap())
        .filter(|warning| warning.starts_with(&name));

    assert!(warnings.next().unwrap().ends_with("has not returned"));
    drop(release);
    assert!(wait(read).unwrap().value);
    assert!(!warnings.next().unwrap().contains("has not returned"));
}

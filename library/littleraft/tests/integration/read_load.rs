//! Reads must not starve writes.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::channel;
use std::thread::sleep;
use std::time::{Duration, Instant};

use littleraft::error::{ReadError, Unavailable};

use crate::common::{TestCluster, check_without_stall, outcome, test_config, until};

#[test]
fn dropped_and_expired_reads_do_not_run() {
    let cluster = TestCluster::with(1, |it| {
        it.config(test_config(|config| {
            config.timeout = Duration::from_secs(2)
        }))
    });
    let replica = cluster.at(cluster.leader());
    let (runs, (release, blocked)) = (Arc::new(AtomicUsize::new(0)), channel::<()>());
    let read = || {
        let runs = runs.clone();
        replica.read(move |_| runs.fetch_add(1, Ordering::SeqCst))
    };
    let blocking = replica.read_stale(move |_| blocked.recv());
    assert!(outcome(read()).is_err());
    drop(read());
    drop(release);
    outcome(blocking).unwrap().value.unwrap_err();
    until("a read", || outcome(replica.read(|_| ())).ok());
    assert_eq!(runs.load(Ordering::SeqCst), 0);
}

/// The capacity is measured as the share of the time that successful reads have used, so that it
/// does not depend on the speed of the host.
#[test]
fn twice_the_read_capacity_keeps_reads_and_writes_succeeding() {
    check_without_stall(read_at_twice_the_capacity);
}

fn read_at_twice_the_capacity() -> Result<(), String> {
    const COST: Duration = Duration::from_millis(10);
    let timeout = Duration::from_secs(5);
    let cluster = TestCluster::with(1, |it| {
        it.config(test_config(|config| config.timeout = timeout))
    });
    let replica = cluster.at(cluster.leader());
    let (started_at, mut reads, mut writes) = (Instant::now(), Vec::new(), Vec::new());
    // Without backpressure, the backlog exceeds the timeout after five seconds.
    for number in 0..2_400 {
        sleep((number * COST / 2).saturating_sub(started_at.elapsed()));
        reads.push(replica.read(|_| {
            let started_at = Instant::now();
            sleep(COST);
            started_at.elapsed()
        }));
        writes.extend((number % 100 == 0).then(|| replica.propose("a".into())));
    }
    let mut used = Duration::ZERO;
    for read in reads {
        match outcome(read) {
            Ok(time) => used += time,
            Err(ReadError::Unavailable(Unavailable::Busy)) => {}
            Err(error) => return Err(format!("a read failed: {error}")),
        }
    }
    let share = used.as_secs_f64() / started_at.elapsed().as_secs_f64();
    println!("successful reads used {share:.3} of the capacity");
    if share < 0.9 {
        return Err(format!("reads used only {share} of the capacity"));
    }
    for write in writes {
        outcome(write).map_err(|error| format!("a write failed: {error}"))?;
    }
    Ok(())
}

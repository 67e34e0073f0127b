//! Unit tests of the job store.

use std::sync::atomic::Ordering;

use littleraft::raw::{RawStateMachine, Snapshot};

use crate::job::{Client, JobState, SECOND, Schedule};
use crate::jobs::{Jobs, reservations_of};
use crate::machine::{LocalState, Machine};

const ANN: Client = Client {
    replica: 1,
    connection: 1,
};
const BOB: Client = Client {
    replica: 1,
    connection: 2,
};

fn put(jobs: &mut Jobs, priority: u32, delay: u32) -> u64 {
    let schedule = Schedule {
        priority,
        delay,
        time_to_run: 10,
    };
    jobs.put(0, "mail".to_owned(), schedule, "hello".into())
}

fn reserve(jobs: &mut Jobs, now: u64, client: Client) -> Option<u64> {
    jobs.advance(now);
    jobs.reserve(now, client, &["mail".to_owned()])
}

#[test]
fn jobs_are_ordered_by_priority_then_age() {
    let mut jobs = Jobs::default();
    let ids = [2, 1, 2, 1].map(|priority| put(&mut jobs, priority, 0));
    let order: Vec<_> = (0..5).map(|_| reserve(&mut jobs, 0, ANN)).collect();
    assert_eq!(
        order,
        [Some(ids[1]), Some(ids[3]), Some(ids[0]), Some(ids[2]), None]
    );
}

#[test]
fn only_ready_jobs_are_urgent() {
    let mut jobs = Jobs::default();
    for (priority, delay) in [(0, 0), (1023, 0), (1024, 0), (0, 5)] {
        put(&mut jobs, priority, delay);
    }
    for expected in [2, 1, 0, 0] {
        assert_eq!(jobs.tube("mail").unwrap().urgent, expected);
        reserve(&mut jobs, 0, ANN);
    }
}

#[test]
fn reservation_expires_after_time_to_run() {
    let mut jobs = Jobs::default();
    let id = put(&mut jobs, 0, 0);
    assert_eq!(reserve(&mut jobs, 0, ANN), Some(id));
    jobs.touch(5 * SECOND, ANN, id)
        .expect("job should be reserved by Ann");
    assert_eq!(reserve(&mut jobs, 14 * SECOND, BOB), None);
    assert_eq!(reserve(&mut jobs, 15 * SECOND, BOB), Some(id));
    assert_eq!(jobs.delete(ANN, id), None);
    assert_eq!(jobs.delete(BOB, id), Some(id));
}

#[test]
fn disconnect_releases_reserved_jobs() {
    let mut jobs = Jobs::default();
    let ids = [put(&mut jobs, 0, 0), put(&mut jobs, 0, 0)];
    assert_eq!(
        [ANN, BOB].map(|client| reserve(&mut jobs, 0, client)),
        ids.map(Some)
    );
    jobs.leave(reservations_of(ANN));
    assert_eq!(reserve(&mut jobs, 0, BOB), Some(ids[0]));
    assert!(matches!(
        jobs.get(ids[1]).unwrap().state,
        JobState::Reserved(BOB, _)
    ));
}

#[test]
fn delays_and_pauses_expire() {
    let mut jobs = Jobs::default();
    let id = put(&mut jobs, 0, 3);
    assert_eq!(reserve(&mut jobs, 2 * SECOND, ANN), None);
    jobs.pause(2 * SECOND, "mail".to_owned(), 2);
    assert_eq!(reserve(&mut jobs, 3 * SECOND, ANN), None);
    assert_eq!(jobs.next_deadline(), Some(4 * SECOND));
    assert_eq!(reserve(&mut jobs, 4 * SECOND, ANN), Some(id));
}

#[test]
fn each_job_matches_one_waiter() {
    let mut jobs = Jobs::default();
    put(&mut jobs, 0, 0);
    let tubes = |names: &[&str]| -> std::sync::Arc<[String]> {
        names.iter().map(|name| name.to_string()).collect()
    };
    let waiting = [
        tubes(&["other"]),
        tubes(&["other", "mail"]),
        tubes(&["mail"]),
    ];
    assert_eq!(jobs.matches(&waiting), [1]);
}

#[test]
fn idle_tubes_are_dropped() {
    let mut jobs = Jobs::default();
    for number in 0..25_000 {
        let schedule = Schedule {
            priority: 0,
            delay: 0,
            time_to_run: 1,
        };
        let id = jobs.put(0, format!("answer-{number}"), schedule, "".into());
        jobs.delete(ANN, id).expect("job should exist");
    }
    assert_eq!(jobs.tubes().count(), 0);
    assert!(jobs.tube("answer-0").is_none());
}

fn snapshot(machine: &Machine) -> Vec<u8> {
    let mut bytes = Vec::new();
    machine.snapshot().unwrap().write_to(&mut bytes).unwrap();
    bytes
}

#[test]
fn snapshot_size_estimate_is_close() {
    let mut machine = Machine::default();
    let ids: Vec<_> = (0..1_000)
        .map(|priority| put(&mut machine.jobs, priority, 0))
        .collect();
    let bytes = snapshot(&machine).len();
    let estimate = machine.jobs.bytes();
    assert!(
        estimate.abs_diff(bytes) < bytes / 4,
        "estimated {estimate} bytes, actual {bytes}"
    );
    for id in ids {
        machine.jobs.delete(ANN, id).unwrap();
    }
    assert_eq!(machine.jobs.bytes(), 0);
}

/// This test is needed because snapshot verification is disabled for this state machine.
#[test]
fn snapshot_round_trips_jobs_in_every_state() {
    let mut machine = Machine::default();
    let jobs = &mut machine.jobs;
    let [reserved, buried, _ready, _delayed] = [0, 0, 0, 5].map(|delay| put(jobs, 0, delay));
    jobs.reserve_job(0, ANN, reserved).unwrap();
    jobs.reserve_job(0, BOB, buried).unwrap();
    jobs.bury(BOB, buried, u32::MAX).unwrap();
    jobs.pause(0, "paused".to_owned(), u32::MAX);
    let schedule = jobs.get(buried).unwrap().schedule.clone();
    jobs.put(0, "binary".to_owned(), schedule, (0..=255).collect());

    let mut restored = Machine::default();
    restored.restore(&mut &snapshot(&machine)[..]).unwrap();
    assert_eq!(restored.jobs, machine.jobs);
}

#[test]
fn restore_keeps_the_connection_to_the_service() {
    let mut leader = Machine::default();
    put(&mut leader.jobs, 0, 0);
    let local = LocalState::default();
    let availability = local.availability.subscribe();
    let mut follower = Machine::new(local.clone());
    follower.restore(&mut &snapshot(&leader)[..]).unwrap();
    assert!(availability.has_changed().unwrap());
    let peak = local.peak_bytes.load(Ordering::Relaxed);
    assert_eq!(peak, leader.jobs.bytes());
}

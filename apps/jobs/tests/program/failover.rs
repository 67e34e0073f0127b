//! Tests what a worker observes when its replica fails or loses its cluster.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

use apps_testing::{Cluster, Process, ensure};
use littleraft_test_support::eventually;

use crate::JOBS;

const PUT: &str = "put 0 0 86400 1\r\nx";

/// A connection that stays open between requests.
struct Worker(BufReader<TcpStream>);

impl Worker {
    /// Puts job 1 and reserves it.
    fn with_job(replica: &Process) -> Self {
        await_response(replica, "stats", "OK");
        await_response(replica, PUT, "INSERTED 1");
        Self::reserve(replica)
    }

    /// Reserves job 1. Reconnects if the request fails during an election, as real workers do.
    fn reserve(replica: &Process) -> Self {
        eventually(|| {
            let stream = replica.connect();
            let timeout = Some(Duration::from_secs(60));
            stream.set_read_timeout(timeout).unwrap();
            let mut worker = Self(BufReader::new(stream));
            worker.send("reserve");
            let response = worker.line() + &worker.line();
            if response == "INTERNAL_ERROR\r\n" {
                return Err(response);
            }
            assert_eq!(response, "RESERVED 1 1\r\nx\r\n");
            Ok(worker)
        })
    }

    /// Reserves job 1, and then waits for another job.
    fn waiting(replica: &Process) -> Self {
        let mut worker = Self::with_job(replica);
        worker.send("reserve");
        eventually(|| {
            let stats = replica.exchange("stats\r\nquit\r\n");
            // The job is released if the second request fails during an election.
            if stats.contains("current-jobs-ready: 1") {
                worker = Self::reserve(replica);
                worker.send("reserve");
            }
            ensure(stats.contains("current-waiting: 1"), stats)
        });
        worker
    }

    fn send(&mut self, request: &str) {
        let request = format!("{request}\r\n");
        self.0.get_mut().write_all(request.as_bytes()).unwrap();
    }

    /// Returns the next line, which is empty if the replica has closed the connection.
    fn line(&mut self) -> String {
        let mut line = String::new();
        self.0.read_line(&mut line).unwrap();
        line
    }
}

fn await_response(replica: &Process, request: &str, expected: &str) -> String {
    eventually(|| {
        let response = replica.exchange(&format!("{request}\r\nquit\r\n"));
        if response.contains(expected) {
            Ok(response)
        } else {
            Err(response)
        }
    })
}

/// Waits until job 1 is released, and returns the number of its reservations.
fn reserves_after_release(replica: &Process) -> u32 {
    let stats = await_response(replica, "stats-job 1", "state: ready");
    let count = stats
        .lines()
        .find_map(|line| line.strip_prefix("reserves: "));
    count.unwrap().parse().unwrap()
}

#[test]
fn only_an_isolated_replica_disconnects_waiting_workers() {
    let healthy = Process::start(JOBS, &[]);
    let mut unaffected = Worker::waiting(&healthy);
    let cluster = Cluster::new(JOBS, 2).with_elections();
    let mut replicas = cluster.serve(&[]);
    let mut worker = Worker::waiting(&replicas[0]);

    replicas.pop();
    assert_eq!(worker.line(), "INTERNAL_ERROR\r\n");
    assert_eq!(worker.line(), "");

    let restarted = cluster.serve_one(2, &[]);
    assert_eq!(reserves_after_release(&restarted), 0);
    await_response(&healthy, PUT, "INSERTED 2");
    assert_eq!(unaffected.line(), "RESERVED 2 1\r\n");
}

#[test]
fn failed_request_closes_the_connection() {
    let cluster = Cluster::new(JOBS, 2).with_elections();
    let mut replicas = cluster.serve(&[]);
    let mut worker = Worker::with_job(&replicas[0]);
    replicas.pop();
    worker.send("peek 1");
    assert_eq!(worker.line(), "INTERNAL_ERROR\r\n");
    assert_eq!(worker.line(), "");
}

#[test]
fn job_of_a_crashed_replica_is_released_without_counting_a_try() {
    let cluster = Cluster::new(JOBS, 3);
    let mut replicas = cluster.serve(&[]);
    let _worker = Worker::with_job(&replicas[2]);
    replicas.pop();
    // The other replicas cannot distinguish a crash from a short partition.
    await_response(&replicas[0], "delete 1", "NOT_FOUND");

    let _restarted = cluster.serve_one(3, &[]);
    assert_eq!(reserves_after_release(&replicas[0]), 0);
    await_response(&replicas[0], "delete 1", "DELETED");
}

#[test]
fn shutdown_does_not_count_a_try() {
    let cluster = Cluster::new(JOBS, 1);
    let mut replica = cluster.serve_one(1, &[]);
    let _worker = Worker::with_job(&replica);
    replica.terminate();
    assert_eq!(reserves_after_release(&cluster.serve_one(1, &[])), 0);
}

/// Otherwise, a job that crashes its workers would be retried forever.
#[test]
fn worker_failure_counts_a_try() {
    let replica = Process::start(JOBS, &[]);
    drop(Worker::with_job(&replica));
    assert_eq!(reserves_after_release(&replica), 1);
}

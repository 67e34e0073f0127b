//! The FIFO queue of this replica's clients that are waiting for a job.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use crate::job::Client;
use crate::machine::Command;
use crate::service::{Failure, Service};

/// The result of a reservation attempt, with the job's ID if one was reserved.
type Attempt = Result<Option<u64>, Failure>;

/// A queue of waiting clients.
#[derive(Debug, Default)]
pub struct WaitQueue {
    waiters: Mutex<BTreeMap<u64, Waiter>>,
    next: AtomicU64,
    changed: Notify,
}

#[derive(Debug)]
struct Waiter {
    client: Client,
    tubes: Arc<[String]>,
    result: oneshot::Sender<Attempt>,
    /// Whether a reservation for this client is in flight.
    is_reserving: bool,
    is_canceled: bool,
}

/// A client's position in the queue. Dropping it removes the client from the queue.
#[derive(Debug)]
pub struct Ticket<'a> {
    queue: &'a WaitQueue,
    number: u64,
    result: oneshot::Receiver<Attempt>,
}

impl WaitQueue {
    /// Appends a client to the queue.
    pub fn join(&self, client: Client, tubes: Arc<[String]>) -> Ticket<'_> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let (sender, result) = oneshot::channel();
        let waiter = Waiter {
            client,
            tubes,
            result: sender,
            is_reserving: false,
            is_canceled: false,
        };
        self.waiters.lock().insert(number, waiter);
        self.changed.notify_one();
        Ticket {
            queue: self,
            number,
            result,
        }
    }

    /// Returns the number of clients that are waiting on `tube`, or on any tube if it is `None`.
    pub fn count(&self, tube: Option<&str>) -> usize {
        let is_waiting =
            |waiter: &&Waiter| tube.is_none_or(|tube| waiter.tubes.iter().any(|name| name == tube));
        self.waiters.lock().values().filter(is_waiting).count()
    }

    /// Reserves jobs for waiting clients until the replica stops.
    pub async fn serve(service: Arc<Service>) {
        let mut availability = service.availability.clone();
        loop {
            let queue = &service.wait_queue;
            for (number, client, tubes) in queue.start_attempts(&service).await {
                let service = Arc::clone(&service);
                tokio::spawn(async move {
                    let tubes = tubes.to_vec();
                    let reserved = service.propose(Command::Reserve { client, tubes }).await;
                    let attempt = match reserved {
                        Err(failure) if failure.is_backpressure() => Ok(None),
                        attempt => attempt,
                    };
                    service.wait_queue.finish_attempt(number, attempt);
                });
            }
            tokio::select! {
                changed = availability.changed() => if changed.is_err() { return },
                () = queue.changed.notified() => {}
            }
        }
    }

    /// Returns the waiters for which a job is available, and marks them as reserving.
    async fn start_attempts(&self, service: &Service) -> Vec<(u64, Client, Arc<[String]>)> {
        let waiting: Vec<_> = {
            let waiters = self.waiters.lock();
            let waiting = waiters.iter().filter(|(_, waiter)| !waiter.is_reserving);
            waiting
                .map(|(number, waiter)| (*number, waiter.client, Arc::clone(&waiter.tubes)))
                .collect()
        };
        if waiting.is_empty() {
            return waiting;
        }
        let tubes: Vec<_> = waiting
            .iter()
            .map(|(_, _, tubes)| Arc::clone(tubes))
            .collect();
        let matches = service
            .replica
            .read_stale(move |machine| machine.jobs.matches(&tubes));
        let matches = matches
            .await
            .map_or_else(|_| Vec::new(), |matches| matches.value);
        let mut waiters = self.waiters.lock();
        let mut attempts = Vec::new();
        for index in matches {
            let (number, ..) = &waiting[index];
            // The waiter may have left the queue during the read.
            if let Some(waiter) = waiters.get_mut(number) {
                waiter.is_reserving = true;
                attempts.push(waiting[index].clone());
            }
        }
        attempts
    }

    /// Completes a reservation attempt. If it found no job, the client keeps waiting.
    fn finish_attempt(&self, number: u64, attempt: Attempt) {
        let mut waiters = self.waiters.lock();
        let Some(waiter) = waiters.get_mut(&number) else {
            return;
        };
        waiter.is_reserving = false;
        if !matches!(attempt, Ok(None)) || waiter.is_canceled {
            let waiter = waiters.remove(&number).expect("waiter should exist");
            // The connection task waits for this result, and releases the job if the client no
            // longer needs it.
            let _ = waiter.result.send(attempt);
        } else {
            self.changed.notify_one();
        }
    }
}

impl Ticket<'_> {
    /// Waits for a job.
    ///
    /// # Errors
    /// Returns an error if a reservation fails or its outcome is unknown.
    pub async fn job(&mut self) -> Result<u64, Failure> {
        match (&mut self.result).await {
            Ok(Ok(Some(job))) => Ok(job),
            Ok(Err(failure)) => Err(failure),
            // `None` is sent only to a waiter that has canceled its wait.
            _ => std::future::pending().await,
        }
    }

    /// Leaves the queue. Returns a job if one was reserved in the meantime.
    ///
    /// # Errors
    /// Returns an error if a reservation that was in flight fails or its outcome is unknown.
    pub async fn cancel(mut self) -> Attempt {
        {
            let mut waiters = self.queue.waiters.lock();
            match waiters.get_mut(&self.number) {
                Some(waiter) if waiter.is_reserving => waiter.is_canceled = true,
                _ => drop(waiters.remove(&self.number)),
            }
        }
        (&mut self.result).await.unwrap_or(Ok(None))
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        self.queue.waiters.lock().remove(&self.number);
    }
}

//! The clients of this replica that wait for a job. The first one to come gets the first job.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::{Notify, oneshot};

use crate::job::Client;
use crate::machine::Command;
use crate::service::Service;

/// The line of those who wait.
#[derive(Debug, Default)]
pub struct Line {
    waiters: Mutex<BTreeMap<u64, Waiter>>,
    next: AtomicU64,
    changed: Notify,
}

#[derive(Debug)]
struct Waiter {
    client: Client,
    tubes: Arc<[String]>,
    answer: oneshot::Sender<Option<u64>>,
    /// A reservation is proposed for it.
    is_served: bool,
    has_given_up: bool,
}

/// The place of a client in the line.
#[derive(Debug)]
pub struct Place<'a> {
    line: &'a Line,
    number: u64,
    answer: oneshot::Receiver<Option<u64>>,
}

impl Line {
    fn waiters(&self) -> MutexGuard<'_, BTreeMap<u64, Waiter>> {
        self.waiters.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Puts a client at the end of the line.
    pub fn join(&self, client: Client, tubes: Arc<[String]>) -> Place<'_> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let (sender, answer) = oneshot::channel();
        let waiter = Waiter {
            client,
            tubes,
            answer: sender,
            is_served: false,
            has_given_up: false,
        };
        self.waiters().insert(number, waiter);
        self.changed.notify_one();
        Place {
            line: self,
            number,
            answer,
        }
    }

    /// Returns how many wait for a job of this tube, or for any.
    pub fn count(&self, tube: Option<&str>) -> usize {
        let waits = |waiter: &&Waiter| tube.is_none_or(|tube| waiter.tubes.iter().any(|name| name == tube));
        self.waiters().values().filter(waits).count()
    }

    /// Serves those who wait, as long as the replica runs.
    pub async fn serve(service: Arc<Service>) {
        let mut news = service.news.clone();
        loop {
            let line = &service.line;
            for (number, client, tubes) in line.next_served(&service).await {
                let service = Arc::clone(&service);
                tokio::spawn(async move {
                    let tubes = tubes.to_vec();
                    let reserved = service.propose(Command::Reserve { client, tubes }).await;
                    // Without an answer, the job's time to run is the last resort.
                    service.line.end(number, reserved.ok().flatten());
                });
            }
            tokio::select! {
                changed = news.changed() => if changed.is_err() { return },
                () = line.changed.notified() => {}
            }
        }
    }

    /// Returns those for whom there is a job now.
    async fn next_served(&self, service: &Service) -> Vec<(u64, Client, Arc<[String]>)> {
        let waiting: Vec<_> = {
            let waiters = self.waiters();
            let waiting = waiters.iter().filter(|(_, waiter)| !waiter.is_served);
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
        let mut waiters = self.waiters();
        let served = matches.into_iter().map(|at| waiting[at].clone());
        // Some may have given up meanwhile.
        let served = served.filter(|(number, ..)| {
            let waiter = waiters.get_mut(number);
            waiter.map(|waiter| waiter.is_served = true).is_some()
        });
        served.collect()
    }

    /// Ends an attempt to serve a client. Without a job, it waits on.
    fn end(&self, number: u64, job: Option<u64>) {
        let mut waiters = self.waiters();
        let Some(waiter) = waiters.get_mut(&number) else {
            return;
        };
        waiter.is_served = false;
        if job.is_some() || waiter.has_given_up {
            let waiter = waiters.remove(&number).expect("it was there");
            // Its connection waits for this answer, and then gives back what it doesn't want.
            let _ = waiter.answer.send(job);
        } else {
            self.changed.notify_one();
        }
    }
}

impl Place<'_> {
    /// Waits for a job.
    pub async fn job(&mut self) -> u64 {
        match (&mut self.answer).await {
            Ok(Some(job)) => job,
            // Only those who give up get another answer.
            _ => std::future::pending().await,
        }
    }

    /// Leaves the line. Returns a job if one was reserved meanwhile.
    pub async fn give_up(self) -> Option<u64> {
        {
            let mut waiters = self.line.waiters();
            match waiters.get_mut(&self.number) {
                Some(waiter) if waiter.is_served => waiter.has_given_up = true,
                _ => drop(waiters.remove(&self.number)),
            }
        }
        self.answer.await.ok().flatten()
    }
}

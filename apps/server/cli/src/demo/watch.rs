//! The demo's shared state and live status table.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use littleraft_api::etcdserverpb::StatusResponse;
use littleraft_dashboard::frame::PageEvent;

use super::client::Client;
use super::replicas::{COUNT, Replicas, SLOTS, State};
use super::screen::{Screen, bold, dim};
use super::writer::Writer;

const INTERVAL: Duration = Duration::from_millis(250);
const STATUS_TIMEOUT: Duration = Duration::from_millis(200);

/// The state shared by the tour, the status table and the user controls.
pub struct DemoState {
    replicas: Mutex<Replicas>,
    /// The connections to the replicas.
    pub clients: Vec<Client>,
    /// The terminal output.
    pub screen: Screen,
    /// Whether user controls are enabled.
    pub controls_enabled: AtomicBool,
    /// Actions performed in the dashboard, to be shown in its timeline.
    pub user_events: Mutex<Vec<PageEvent>>,
    writer: Mutex<Option<Writer>>,
    rates: Mutex<Rates>,
}

#[derive(Default)]
struct Rates {
    at: Option<Instant>,
    counts: [u64; SLOTS],
    per_second: [f64; SLOTS],
}

impl DemoState {
    /// Creates the shared state. Must be called within a tokio runtime.
    pub fn new(replicas: Replicas, screen: Screen) -> Arc<Self> {
        let client = |which| Client::new(&replicas.client_address(which));
        Arc::new(Self {
            clients: (0..SLOTS).map(client).collect(),
            replicas: Mutex::new(replicas),
            screen,
            controls_enabled: AtomicBool::new(false),
            user_events: Mutex::default(),
            writer: Mutex::default(),
            rates: Mutex::default(),
        })
    }

    /// Locks and returns the replica processes.
    pub fn replicas(&self) -> MutexGuard<'_, Replicas> {
        lock(&self.replicas)
    }

    /// Returns the replicas that are running and not partitioned.
    pub fn reachable(&self) -> Vec<usize> {
        let mut replicas = self.replicas();
        let mut runs =
            |which| replicas.state(which) == State::Running && !replicas.is_cut_off(which);
        (0..SLOTS).filter(|&which| runs(which)).collect()
    }

    /// Locks and returns the background writer.
    pub fn writer(&self) -> MutexGuard<'_, Option<Writer>> {
        lock(&self.writer)
    }

    /// Queries the status of all replicas concurrently. Replicas that do not respond yield `None`.
    pub async fn statuses(&self) -> [Option<StatusResponse>; SLOTS] {
        let queries = self.clients.iter().cloned();
        let queries: Vec<_> = queries
            .map(|client| tokio::spawn(async move { client.status(STATUS_TIMEOUT).await.ok() }))
            .collect();
        let mut statuses = [const { None }; SLOTS];
        for (status, queries) in statuses.iter_mut().zip(queries) {
            *status = queries.await.ok().flatten();
        }
        statuses
    }

    /// Returns the replica that claims leadership in the highest term, and that term.
    pub async fn leader(&self) -> Option<(usize, u64)> {
        leader(&self.statuses().await)
    }

    /// Redraws the table periodically until the future is dropped.
    pub async fn watch(self: Arc<Self>) {
        loop {
            let table = self.table().await;
            self.screen.draw(&table);
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Renders the status table.
    pub async fn table(&self) -> String {
        let statuses = self.statuses().await;
        let leader = leader(&statuses).map(|(which, _)| which);
        let per_second = self.per_second();
        let mut table = dim("  replica  state      term    commit   applied  writes/s  clients\n");
        for (which, status) in statuses.iter().enumerate() {
            let state = self.replicas().state(which);
            if which >= COUNT && state == State::Down {
                continue;
            }
            let address = self.replicas().client_address(which);
            let word = word(state, status.is_some(), leader == Some(which));
            let number = |value: fn(&StatusResponse) -> u64| match status {
                Some(status) => value(status).to_string(),
                None => "-".into(),
            };
            let line = format!(
                "  {:<7}  {:<9} {:>5} {:>9} {:>9} {:>9.0}  {}",
                which + 1,
                word,
                number(|status| status.raft_term),
                number(|status| status.raft_index),
                number(|status| status.raft_applied_index),
                per_second[which],
                address,
            );
            let leads = leader == Some(which) && state == State::Running;
            table += &if leads { bold(&line) } else { line };
            table.push('\n');
        }
        table
    }

    fn per_second(&self) -> [f64; SLOTS] {
        let counts = self.writer().as_ref().map(Writer::acknowledged_by);
        let mut rates = lock(&self.rates);
        let Some(counts) = counts else {
            *rates = Rates::default();
            return rates.per_second;
        };
        let now = Instant::now();
        let seconds = rates.at.map_or(0.0, |at| (now - at).as_secs_f64());
        if rates.at.is_none() || seconds >= INTERVAL.as_secs_f64() / 2.0 {
            if rates.at.is_some() {
                let more = |which: usize| counts[which].saturating_sub(rates.counts[which]);
                rates.per_second = std::array::from_fn(|which| more(which) as f64 / seconds);
            }
            (rates.at, rates.counts) = (Some(now), counts);
        }
        rates.per_second
    }
}

fn word(state: State, answers: bool, leads: bool) -> &'static str {
    match state {
        State::Down => "down",
        State::Paused => "paused",
        State::Ended(_) => "exited",
        State::Running if !answers => "starting",
        State::Running if leads => "leader",
        State::Running => "follower",
    }
}

fn leader(statuses: &[Option<StatusResponse>; SLOTS]) -> Option<(usize, u64)> {
    let leads = |status: &StatusResponse| {
        let own = status.header.as_ref().map(|header| header.member_id);
        own == Some(status.leader)
    };
    (0..SLOTS)
        .filter_map(|which| Some((which, statuses[which].as_ref()?)))
        .filter(|(_, status)| leads(status))
        .map(|(which, status)| (which, status.raft_term))
        .max_by_key(|(_, term)| *term)
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

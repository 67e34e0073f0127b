//! The steps of the tour. Each step performs an action, measures it and checks a guarantee.

use std::sync::Arc;
use std::time::{Duration, Instant};

use littleraft_api::mvccpb::KeyValue;

use super::client::Outcome;
use super::error::DemoError;
use super::formatting::{count, last_log_line, ms};
use super::ledger::{Ledger, value_of};
use super::replicas::{COUNT, SLOTS, State};
use super::screen::{bold, dim};
use super::watch::DemoState;
use super::writer::{Pace, SHORT_TIMEOUT, Writer};

/// The timeout for a step, which is generous enough for slow hosts.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(5);
const LANES: usize = 8;
const WRITING: Duration = Duration::from_secs(2);
const DEGRADED_WRITING: Duration = Duration::from_secs(1);
const READ_ROUNDS: usize = 50;

/// The measurements taken during the tour.
#[derive(Clone, Copy, Debug, Default)]
pub struct Measurements {
    /// The number of writes.
    pub writes: usize,
    /// The number of acknowledged writes.
    pub acknowledged: usize,
    /// The number of acknowledged writes that were lost.
    pub lost: usize,
    /// The time from killing the leader to the next acknowledged write.
    pub failover: Option<Duration>,
    /// The time from restarting a replica until it has caught up with the leader.
    pub catch_up: Option<Duration>,
    /// The number of reads that returned a previously acknowledged write.
    pub linearizable_reads: usize,
    /// The time for a fourth replica with an empty disk to become a voter.
    pub join: Option<Duration>,
    /// The time to replace a failed replica with a new voter.
    pub replace: Option<Duration>,
    /// The duration of the leadership transfer.
    pub transfer: Option<Duration>,
}

/// A running tour.
pub struct Tour {
    pub(super) stage: Arc<DemoState>,
    prefix: String,
    step: usize,
    /// The measurements taken so far.
    pub figures: Measurements,
}

pub(super) type StepResult = Result<(), DemoError>;

impl Tour {
    /// Creates a tour that writes keys under `prefix`, which must not be in use.
    pub fn new(stage: Arc<DemoState>, prefix: &str) -> Self {
        Self {
            stage,
            prefix: prefix.into(),
            step: 0,
            figures: Measurements::default(),
        }
    }

    /// Runs all steps if `is_full_tour` is set, and otherwise only the initial election.
    ///
    /// # Errors
    /// Returns an error if a step fails or a guarantee is violated.
    pub async fn play(&mut self, is_full_tour: bool) -> StepResult {
        self.elect().await?;
        if !is_full_tour {
            return Ok(());
        }
        self.write().await?;
        self.read().await?;
        let victim = self.kill_the_leader().await?;
        self.write_with_two(victim).await?;
        self.restart(victim).await?;
        self.kill_all().await?;
        self.reconfigure_cluster().await?;
        self.prove().await
    }

    async fn elect(&mut self) -> StepResult {
        self.heading("Elect a leader");
        let started_at = Instant::now();
        for which in 0..COUNT {
            self.start(which)?;
        }
        let (leader, term) = self.all_follow().await?;
        self.narrate(&format!(
            "Replica {} was elected leader for term {term} by a majority (two of three), {} after \
             startup.\nEach replica votes once per term and syncs its vote to disk first, so a \
             term never has two leaders.",
            leader + 1,
            ms(started_at.elapsed()),
        ))
        .await;
        Ok(())
    }

    async fn write(&mut self) -> StepResult {
        self.heading("Write");
        let pace = Pace {
            lanes: LANES,
            pause: Duration::ZERO,
            patience: SHORT_TIMEOUT,
        };
        let writer = Writer::start(&self.stage.clients, &self.write_prefix(), pace);
        *self.stage.writer() = Some(writer);
        let written = self.write_for(WRITING).await?;
        let median = self.stage.writer().as_ref().map(Writer::median_latency);
        self.narrate(&format!(
            "{LANES} clients wrote through all three replicas: {} writes acknowledged in {} s, \
             median latency {}.\nA write is acknowledged once it is synced to disk on two \
             replicas. Writes continue in the background.",
            count(written),
            WRITING.as_secs(),
            ms(median.unwrap_or_default()),
        ))
        .await;
        Ok(())
    }

    async fn read(&mut self) -> StepResult {
        self.heading("Read");
        let mut latencies = Vec::new();
        for round in 0..READ_ROUNDS {
            let key = self.write_one(round).await?;
            let send_request = |which: usize| self.read_one(which, &key);
            let (one, two, three) = tokio::join!(send_request(0), send_request(1), send_request(2));
            for latency in [one, two, three] {
                latencies.push(latency?);
            }
        }
        self.figures.linearizable_reads = latencies.len();
        latencies.sort_unstable();
        self.narrate(&format!(
            "After each of {READ_ROUNDS} writes, all three replicas were queried. All {} reads \
             saw the write, median latency {}.\nReads are linearizable: a replica first confirms \
             with the leader that it has every acknowledged write.",
            latencies.len(),
            ms(latencies[latencies.len() / 2]),
        ))
        .await;
        Ok(())
    }

    async fn kill_the_leader(&mut self) -> Result<usize, DemoError> {
        self.heading("Kill the leader");
        let (victim, old_term) = self.leader().await?;
        let killed = Instant::now();
        self.stage.replicas().kill(victim);
        let acknowledged = self.acknowledged_since(killed).await?;
        let failover = acknowledged - killed;
        self.figures.failover = Some(failover);
        let (leader, term) = self
            .until("another leader", async || {
                let leader = self.stage.leader().await;
                leader.filter(|(which, term)| *which != victim && *term > old_term)
            })
            .await?;
        self.narrate(&format!(
            "The leader, replica {}, was killed under load (SIGKILL). The next write was \
             acknowledged {} later.\nReplica {} is the leader for term {term}. Only a replica \
             with every acknowledged write can be elected.",
            victim + 1,
            bold(&ms(failover)),
            leader + 1,
        ))
        .await;
        Ok(victim)
    }

    async fn write_with_two(&mut self, victim: usize) -> StepResult {
        self.heading("Continue with two replicas");
        let written = self.write_for(DEGRADED_WRITING).await?;
        self.narrate(&format!(
            "Two of three replicas still form a quorum: {} more writes in {} s without replica {}.",
            count(written),
            DEGRADED_WRITING.as_secs(),
            victim + 1,
        ))
        .await;
        Ok(())
    }

    async fn restart(&mut self, victim: usize) -> StepResult {
        self.heading("Restart the killed replica");
        let started_at = Instant::now();
        self.start(victim)?;
        self.until("the restarted replica to catch up", async || {
            self.has_caught_up(victim).await.then_some(())
        })
        .await?;
        let catch_up = started_at.elapsed();
        self.figures.catch_up = Some(catch_up);
        self.narrate(&format!(
            "Replica {} replayed its log, received the missing entries from the leader, and \
             caught up {} after\nstartup. Writes continued throughout.",
            victim + 1,
            bold(&ms(catch_up)),
        ))
        .await;
        Ok(())
    }

    async fn kill_all(&mut self) -> StepResult {
        self.heading("Kill all three at once");
        self.stage.replicas().kill_all();
        let started_at = Instant::now();
        for which in 0..COUNT {
            self.start(which)?;
        }
        let acknowledged = self.acknowledged_since(started_at).await?;
        let (leader, term) = self.all_follow().await?;
        self.narrate(&format!(
            "All replicas were killed under load (SIGKILL), leaving only the data on disk.\nAfter \
             a restart, they elected replica {} in term {term}. The next write was acknowledged \
             after {}.",
            leader + 1,
            bold(&ms(acknowledged - started_at)),
        ))
        .await;
        Ok(())
    }

    async fn prove(&mut self) -> StepResult {
        self.heading("Verify that no write was lost");
        let writer = self.stage.writer().take();
        let ledger = writer.expect("writer should be running").stop().await;
        self.figures.writes = ledger.writes();
        self.figures.acknowledged = ledger.acknowledged();
        let replicas = self.read_all().await?;
        let verdict = ledger.check(&replicas);
        self.figures.lost = verdict.lost.len();
        if !verdict.is_clean() {
            return Err(self.broken(format!(
                "the replicas do not match the recorded writes: {verdict:?}"
            )));
        }
        self.narrate(&self.proof(&ledger, ledger.unknown_found(&replicas[0])))
            .await;
        Ok(())
    }

    fn proof(&self, ledger: &Ledger, took_effect: usize) -> String {
        let mut text = format!(
            "All {} acknowledged writes were read back from each replica: {}.\n",
            count(ledger.acknowledged()),
            bold("none was lost or applied twice"),
        );
        text += &match ledger.unknown() {
            0 => "Every write received a response.".to_owned(),
            unknown => format!(
                "{unknown} writes got no response because their replica was killed. Of these, \
                 {took_effect} took effect, exactly once on every replica."
            ),
        };
        text
    }

    /// Reads all keys from the three initial members. All reads use the same revision, because a
    /// write with an unknown outcome could take effect between two reads.
    async fn read_all(&self) -> Result<Vec<Vec<KeyValue>>, DemoError> {
        let (mut replicas, mut revision) = (Vec::new(), None);
        for client in &self.stage.clients[..COUNT] {
            let prefix = self.write_prefix();
            let send_request = async || client.get_all(&prefix, revision).await.ok();
            let (at, found) = self
                .until("a replica to return all keys", send_request)
                .await?;
            revision = Some(at);
            replicas.push(found);
        }
        Ok(replicas)
    }

    /// Writes a new key, retrying until a write is acknowledged, and returns that key.
    async fn write_one(&self, round: usize) -> Result<String, DemoError> {
        let client = &self.stage.clients[round % COUNT];
        let mut attempt = 0;
        self.until("a write", async || {
            attempt += 1;
            let key = format!("{}read/{round}.{attempt}", self.prefix);
            let outcome = client
                .put(&key, &value_of(&key), Duration::from_secs(5))
                .await;
            matches!(outcome, Outcome::Acknowledged { .. }).then_some(key)
        })
        .await
    }

    /// Reads a key whose write was acknowledged, and returns the latency.
    async fn read_one(&self, which: usize, key: &str) -> Result<Duration, DemoError> {
        let client = &self.stage.clients[which];
        let (found, latency) = self
            .until("a read", async || {
                let started_at = Instant::now();
                let answer = client.get(key, Duration::from_secs(5)).await;
                answer.ok().map(|found| (found, started_at.elapsed()))
            })
            .await?;
        match found {
            Some(kv) if kv.value == value_of(key).as_bytes() => Ok(latency),
            found => Err(self.broken(format!(
                "stale read: replica {} returned {found:?} for {key} after the write was \
                 acknowledged",
                which + 1
            ))),
        }
    }

    /// Returns the number of writes acknowledged during `time`. The measurement is repeated if
    /// there were none, because an election or a slow sync can last the whole interval.
    async fn write_for(&self, time: Duration) -> Result<usize, DemoError> {
        let total = || -> u64 {
            let writer = self.stage.writer();
            writer
                .as_ref()
                .map_or(0, |writer| writer.acknowledged_by().iter().sum())
        };
        let measure = async || {
            let before = total();
            tokio::time::sleep(time).await;
            let written = total() - before;
            (written > 0).then_some(written)
        };
        let written = self.until("an acknowledged write", measure).await?;
        self.all_live()?;
        Ok(usize::try_from(written).unwrap_or(usize::MAX))
    }

    async fn acknowledged_since(&self, since: Instant) -> Result<Instant, DemoError> {
        let receiver = self
            .stage
            .writer()
            .as_ref()
            .expect("writer should be running")
            .acknowledged_since(since);
        match tokio::time::timeout(TIMEOUT, receiver).await {
            Ok(Ok(at)) => Ok(at),
            _ => {
                self.all_live()?;
                Err(self.too_long("the next acknowledged write"))
            }
        }
    }

    async fn has_caught_up(&self, which: usize) -> bool {
        let Some((leader, _)) = self.stage.leader().await else {
            return false;
        };
        let timeout = Duration::from_millis(200);
        let Ok(goal) = self.stage.clients[leader].status(timeout).await else {
            return false;
        };
        let status = self.stage.clients[which].status(timeout).await;
        status.is_ok_and(|status| status.raft_applied_index >= goal.raft_applied_index)
    }

    pub(super) async fn leader(&self) -> Result<(usize, u64), DemoError> {
        self.until("a leader", async || self.stage.leader().await)
            .await
    }

    /// Waits until all three initial members report the same leader.
    pub(super) async fn all_follow(&self) -> Result<(usize, u64), DemoError> {
        self.until("all three replicas to agree on a leader", async || {
            let statuses = self.stage.statuses().await;
            let named: Vec<(u64, u64)> = statuses
                .iter()
                .flatten()
                .map(|status| (status.leader, status.raft_term))
                .collect();
            let agreed =
                named.len() >= COUNT && named[0].0 != 0 && named.iter().all(|one| *one == named[0]);
            if agreed {
                self.stage.leader().await
            } else {
                None
            }
        })
        .await
    }

    pub(super) async fn until<T>(
        &self,
        what: &'static str,
        mut send_request: impl AsyncFnMut() -> Option<T>,
    ) -> Result<T, DemoError> {
        let started_at = Instant::now();
        loop {
            if let Some(answer) = send_request().await {
                return Ok(answer);
            }
            self.all_live()?;
            if started_at.elapsed() > TIMEOUT {
                return Err(self.too_long(what));
            }
            tokio::time::sleep(POLL).await;
        }
    }

    pub(super) fn start(&self, which: usize) -> StepResult {
        let started = self.stage.replicas().start(which);
        started.map_err(|source| DemoError::System {
            action: "start a replica",
            source,
        })
    }

    fn all_live(&self) -> StepResult {
        let mut replicas = self.stage.replicas();
        for which in 0..SLOTS {
            if let State::Ended(status) = replicas.state(which) {
                let log = replicas.log(which);
                return Err(DemoError::Ended {
                    replica: which + 1,
                    status,
                    last_log_line: last_log_line(&log),
                    log,
                });
            }
        }
        Ok(())
    }

    fn too_long(&self, what: &'static str) -> DemoError {
        DemoError::TooLong {
            what,
            seconds: TIMEOUT.as_secs(),
            dir: self.stage.replicas().dir().into(),
        }
    }

    fn broken(&self, what: String) -> DemoError {
        let dir = self.stage.replicas().dir().into();
        DemoError::Broken { what, dir }
    }

    fn write_prefix(&self) -> String {
        format!("{}write/", self.prefix)
    }

    pub(super) fn heading(&mut self, text: &str) {
        self.step += 1;
        self.stage
            .screen
            .say(&bold(&format!("\n{}. {text}", self.step)));
    }

    /// Prints the text of a step, followed by the status table if the output is not a terminal.
    pub(super) async fn narrate(&self, text: &str) {
        self.stage.screen.say(text);
        if !self.stage.screen.is_live() {
            let table = self.stage.table().await;
            self.stage.screen.say(&dim(table.trim_end()));
        }
    }
}

//! A change feed that resumes from a cursor, and an outbox that the leader delivers.
//!
//! Both read one list of numbered changes, which is part of the state. `apply` itself notifies
//! nobody, because it runs on every replica and again after a restart, and because it does not run
//! for the commands that arrive in a snapshot.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::error::Error;
use std::io;
use std::time::Duration;

use littleraft::transport::MemoryCluster;
use littleraft::{Context, Replica, StateMachine};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

/// The delivered changes that are kept for readers of the feed.
const RETAINED: u64 = 1_000;
/// Reads block `apply`, so each returns only this many changes.
const PAGE: usize = 100;
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

type Failure = Box<dyn Error + Send + Sync>;

#[derive(Default, Serialize, Deserialize)]
struct Prices {
    prices: BTreeMap<String, u64>,
    /// The changes with the numbers `dropped + 1` and higher, without gaps.
    changes: VecDeque<Change>,
    dropped: u64,
    /// The cursor of the outbox, which is replicated so that the next leader can continue.
    delivered: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Change {
    number: u64,
    item: String,
    price: u64,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Set { item: String, price: u64 },
    Delivered { through: u64 },
}

#[derive(Debug, PartialEq, thiserror::Error)]
#[error("the cursor is too old; read the prices and the number of the last change in one closure")]
struct Expired;

impl StateMachine for Prices {
    type Command = Command;
    type Response = ();

    fn apply(&mut self, command: Command, _: &Context) {
        match command {
            // One command changes the price and records the change, so neither exists alone.
            Command::Set { item, price } => {
                self.prices.insert(item.clone(), price);
                self.changes.push_back(Change { number: self.last() + 1, item, price });
            }
            Command::Delivered { through } => {
                self.delivered = through.clamp(self.delivered, self.last());
                while self.dropped + RETAINED < self.delivered {
                    self.changes.pop_front();
                    self.dropped += 1;
                }
            }
        }
    }
}

impl Prices {
    fn last(&self) -> u64 {
        self.dropped + self.changes.len() as u64
    }

    fn page_after(&self, cursor: u64) -> Result<Vec<Change>, Expired> {
        let skipped = cursor.checked_sub(self.dropped).ok_or(Expired)?;
        Ok(self.changes.iter().skip(skipped as usize).take(PAGE).cloned().collect())
    }
}

/// Waits for the changes after `cursor`, which is the number of the last one that the caller has
/// seen. Any replica can answer. One that is behind the cursor waits until it has caught up.
async fn next_changes(replica: &Replica<Prices>, cursor: u64) -> Result<Vec<Change>, Failure> {
    let find = move |state: &Prices| (state.last() > cursor).then(|| state.page_after(cursor));
    Ok(replica.read_when(find).await??)
}

/// Sends the changes while this replica leads. A change may be sent again after a failure, so the
/// receiver must ignore the numbers that it has seen.
async fn run_outbox<F: Future<Output = io::Result<()>>>(
    replica: Replica<Prices>,
    send: impl Fn(Vec<Change>) -> F,
) {
    while let Ok(leadership) = replica.leadership().await {
        tokio::select! {
            biased;
            _ = leadership.lost() => {}
            result = deliver_page(&replica, &send) => if let Err(error) = result {
                eprintln!("retrying the outbox: {error}");
                sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

async fn deliver_page<F: Future<Output = io::Result<()>>>(
    replica: &Replica<Prices>,
    send: impl Fn(Vec<Change>) -> F,
) -> Result<(), Failure> {
    let cursor = replica.read(|state| state.delivered).await?;
    let changes = next_changes(replica, cursor).await?;
    let through = cursor + changes.len() as u64;
    send(changes).await?;
    // The cursor moves only after the delivery, so a crash repeats changes, but never skips one.
    Ok(replica.propose(Command::Delivered { through }).await?)
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let dir = tempfile::tempdir()?;
    let hub = MemoryCluster::new();
    let mut replicas = Vec::new();
    for id in 1..=3 {
        let replica = Replica::builder(id)
            .members([1, 2, 3].map(|id| (id, format!("host-{id}"))))
            .cluster(hub.link(id))
            .data_dir(dir.path().join(id.to_string()))
            .start(Prices::default)?;
        tokio::spawn(run_outbox(replica.clone(), |changes| async move {
            changes.iter().for_each(|change| println!("outbox: {change:?}"));
            Ok(())
        }));
        replicas.push(replica);
    }

    // The reader of the feed moves to another replica after each change.
    let mut cursor = 0;
    for (replica, price) in replicas.iter().zip([5, 7, 6]) {
        replicas[0].propose(Command::Set { item: "tea".into(), price }).await?;
        for change in next_changes(replica, cursor).await? {
            println!("feed: {change:?}");
            cursor = change.number;
        }
    }
    replicas[0].read_when(move |state| (state.delivered == cursor).then_some(())).await?;
    for replica in replicas {
        replica.stop().await?;
    }
    println!("delivered {cursor} changes");
    Ok(())
}

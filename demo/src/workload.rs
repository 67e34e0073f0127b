//! Clients that write in the background, and the check that their writes have survived.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::cluster::Cluster;
use crate::error::DemoError;
use crate::store::Store;

pub const CLIENTS: usize = 4;
/// The pause after each write, which leaves CPU time for the dashboard.
const PAUSE: Duration = Duration::from_millis(10);

/// Running clients, which stop on drop.
pub struct Workload {
    ledger: Arc<Mutex<Ledger>>,
    _clients: JoinSet<()>,
}

/// The keys whose write was acknowledged. Each key is written once, with itself as the value.
#[derive(Default)]
pub struct Ledger(pub Vec<String>);

impl Workload {
    /// Starts clients that write a new key each time, and record the acknowledged ones.
    pub fn recorded(cluster: &Arc<Cluster>) -> Self {
        Self::start(cluster, true)
    }

    /// Starts clients that each overwrite one key, so that they can run for any length of time.
    pub fn background(cluster: &Arc<Cluster>) -> Self {
        Self::start(cluster, false)
    }

    fn start(cluster: &Arc<Cluster>, is_recorded: bool) -> Self {
        let ledger = Arc::<Mutex<Ledger>>::default();
        let clients = (0..CLIENTS).map(|client| {
            let cluster = Arc::clone(cluster);
            let ledger = Arc::clone(&ledger);
            async move {
                for number in 0..u64::MAX {
                    let key = if is_recorded {
                        format!("tour-{client}-{number}")
                    } else {
                        format!("client-{client}")
                    };
                    // A failed write is not repeated, because it may have been applied.
                    if let Ok(id) = cluster.next_healthy()
                        && cluster.client.put(id, &key, &key).await.is_ok()
                        && is_recorded
                    {
                        ledger.lock().0.push(key);
                    }
                    sleep(PAUSE).await;
                }
            }
        });
        let clients = clients.collect();
        Self { ledger, _clients: clients }
    }

    pub fn acknowledged(&self) -> usize {
        self.ledger.lock().0.len()
    }

    pub fn stop(self) -> Ledger {
        std::mem::take(&mut self.ledger.lock())
    }
}

impl Ledger {
    /// Checks that the store of replica `id` has applied each acknowledged write exactly once.
    pub fn verify(&self, id: u64, store: &Store) -> Result<(), DemoError> {
        for key in self.0.iter().cloned() {
            match store.entries.get(&key).filter(|entry| entry.value == key) {
                None => return Err(DemoError::Lost { id, key }),
                Some(entry) if entry.writes > 1 => return Err(DemoError::Duplicated { id, key }),
                Some(_) => {}
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::Entry;

    fn verify(entries: &[(&str, &str, u64)]) -> Result<(), DemoError> {
        let entry = |&(key, value, writes): &(&str, &str, u64)| {
            let value = value.to_owned();
            (key.to_owned(), Entry { value, writes })
        };
        let entries = entries.iter().map(entry).collect();
        Ledger(vec!["a".into()]).verify(1, &Store { entries })
    }

    #[test]
    fn lost_and_duplicated_writes_are_detected() {
        assert!(verify(&[("a", "a", 1), ("unacknowledged", "x", 1)]).is_ok());
        assert!(matches!(verify(&[]), Err(DemoError::Lost { .. })));
        assert!(matches!(verify(&[("a", "b", 1)]), Err(DemoError::Lost { .. })));
        assert!(matches!(verify(&[("a", "a", 2)]), Err(DemoError::Duplicated { .. })));
    }
}

// A single in-memory replica of a counter, for doctests.

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Counter(u64);

impl little_raft::StateMachine for Counter {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, add: u64, _: &little_raft::Context) -> u64 {
        self.0 += add;
        self.0
    }

    fn digest(&self) -> Option<u64> {
        Some(self.0)
    }
}

#[allow(dead_code)]
fn builder() -> little_raft::Builder<Counter> {
    little_raft::Replica::builder(1)
        .members([(1, "")])
        .storage(little_raft::storage::MemoryStorage::new())
        .cluster(little_raft::cluster::MemoryCluster::new().link(1))
}

/// Starts a replica, and waits until it is the leader.
#[allow(dead_code)]
fn leader() -> Result<little_raft::Replica<Counter>, Box<dyn std::error::Error>> {
    let replica = builder().start(Counter::default)?;
    replica.propose(0).wait()?;
    replica.read(|_| ()).wait()?;
    Ok(replica)
}

// A group of one replica in memory, for the examples in the documentation.

/// Counts the bytes of all commands.
#[derive(Default)]
struct Counter(u64);

impl little_raft::StateMachine for Counter {
    type Response = u64;
    type Snapshot = Vec<u8>;

    fn apply(&mut self, entry: little_raft::Entry<'_>) -> u64 {
        self.0 += entry.command.len() as u64;
        self.0
    }
    fn snapshot(&self) -> std::io::Result<Vec<u8>> {
        Ok(self.0.to_le_bytes().to_vec())
    }
    fn restore(&mut self, snapshot: &mut dyn std::io::Read) -> std::io::Result<()> {
        let mut bytes = [0; 8];
        snapshot.read_exact(&mut bytes)?;
        self.0 = u64::from_le_bytes(bytes);
        Ok(())
    }
    fn digest(&self) -> Option<u64> {
        Some(self.0)
    }
}

fn builder() -> little_raft::Builder<Counter> {
    little_raft::Replica::builder(1)
        .members([(1, "")])
        .storage(little_raft::builtin::MemoryStorage::new())
        .cluster(little_raft::builtin::MemoryCluster::new().link(1))
}

/// One that leads, and says so.
#[allow(dead_code)]
fn leader() -> Result<little_raft::Replica<Counter>, Box<dyn std::error::Error>> {
    let replica = builder().start(Counter::default())?;
    replica.propose("").wait()?;
    replica.read_barrier().wait()?;
    Ok(replica)
}

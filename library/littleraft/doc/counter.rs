// A single in-memory replica of a counter, for doctests.

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Counter(u64);

impl littleraft::StateMachine for Counter {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, add: u64, _: &littleraft::Context) -> u64 {
        self.0 += add;
        self.0
    }

    fn digest(&self) -> Option<u64> {
        Some(self.0)
    }
}

#[allow(dead_code)]
fn builder() -> littleraft::Builder<Counter> {
    littleraft::Replica::builder(1)
        .members([(1, "")])
        .config(patient())
        .disk(littleraft::disk::MemoryDisk::new())
        .cluster(littleraft::transport::MemoryCluster::new().link(1))
}

/// Starts a replica, and waits until it is the leader.
#[allow(dead_code)]
fn leader() -> Result<littleraft::Replica<Counter>, Box<dyn std::error::Error>> {
    let replica = builder().start(Counter::default)?;
    replica.propose(0).wait()?;
    replica.read(|_| ()).wait()?;
    Ok(replica)
}

/// Returns a configuration whose timeout is long enough for a busy host.
#[allow(dead_code)]
fn patient() -> littleraft::config::Config {
    let mut config = littleraft::config::Config::default();
    config.timeout = std::time::Duration::from_secs(60);
    config
}

//! Three in-process Little Raft replicas with the built-in in-memory transport and disk.

use std::io::{self, Read};
use std::time::Duration;

use littleraft::disk::MemoryDisk;
use littleraft::raw::{Bytes, Encoding, InMemory, RawStateMachine};
use littleraft::status::State;
use littleraft::transport::MemoryCluster;
use littleraft::{Context, Replica};

use crate::Client;

/// The cluster.
pub struct Cluster {
    replicas: Vec<Replica<Machine>>,
}

impl Cluster {
    pub async fn start() -> Self {
        let hub = MemoryCluster::new();
        let replicas = (1..=3u64).map(|id| {
            Replica::<Machine>::builder(id)
                .members((1..=3u64).map(|id| (id, id.to_string())))
                .disk(MemoryDisk::new())
                .cluster(hub.link(id))
                .start(|| Machine(0))
                .expect("replica should start")
        });
        let replicas = replicas.collect();
        let cluster = Self { replicas };
        while cluster.find_leader().is_none() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        cluster
    }

    pub fn leader(&self) -> Leader {
        Leader(self.find_leader().expect("cluster should have a leader"))
    }

    fn find_leader(&self) -> Option<Replica<Machine>> {
        self.replicas.iter().find(|replica| replica.status().state == State::Leader).cloned()
    }
}

/// A client's handle to the leader.
#[derive(Clone)]
pub struct Leader(Replica<Machine>);

impl Client for Leader {
    async fn write(&self) {
        let written = self.0.propose(Bytes::new()).await;
        written.expect("write should succeed");
    }
}

/// A state machine that only counts commands.
pub struct Machine(u64);

impl RawStateMachine for Machine {
    type Kind = InMemory;
    type Command = Bytes;
    type Response = ();
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;

    fn apply(&mut self, _: Bytes, _: &Context) -> io::Result<()> {
        self.0 += 1;
        Ok(())
    }

    fn snapshot(&self) -> io::Result<Vec<u8>> {
        Ok(self.0.to_le_bytes().to_vec())
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut bytes = [0; 8];
        snapshot.read_exact(&mut bytes)?;
        self.0 = u64::from_le_bytes(bytes);
        Ok(())
    }
}

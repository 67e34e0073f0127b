//! TCP with simulated partitions.
//!
//! A replica is partitioned while a file for its address exists, so that all processes agree on
//! it, including those that start later.

use std::io;
use std::path::{Path, PathBuf};

use littleraft::Cluster;
use littleraft::transport::{Inbox, Message, TcpCluster};

/// A transport that drops the messages from and to partitioned replicas.
pub struct Partitionable {
    tcp: TcpCluster,
    own_address: String,
    dir: PathBuf,
}

impl Partitionable {
    /// Returns a transport that looks for partition files in `dir`.
    pub fn new(own_address: String, dir: PathBuf) -> Self {
        let tcp = TcpCluster::new(Vec::new(), None);
        Self { tcp, own_address, dir }
    }
}

impl Cluster for Partitionable {
    fn start(&mut self, inbox: Inbox) -> io::Result<()> {
        self.tcp.start(inbox)
    }

    fn send(&self, address: &str, message: Message) {
        let is_partitioned = |address| partition_file(&self.dir, address).exists();
        if !is_partitioned(&self.own_address) && !is_partitioned(address) {
            self.tcp.send(address, message);
        }
    }

    fn max_message_bytes(&self) -> usize {
        self.tcp.max_message_bytes()
    }
}

/// Returns the file whose existence partitions the replica at `address`.
pub fn partition_file(dir: &Path, address: &str) -> PathBuf {
    dir.join(format!("partitioned-{}", address.replace(':', "-")))
}

//! One host with many groups. `../../../hosts.py` describes the protocol.

mod counter;
mod ledger;
mod tenants;

use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use clap::{Args, Parser};
use futures::future::join_all;
use littleraft::raw::RawStateMachine;
use littleraft_groups::{Groups, Options};
use littleraft_peers::groups::{BACKOFF, serve};
use tokio::time::sleep;

/// The number of threads that create groups, each of which waits for the disk.
const STARTING_THREADS: usize = 16;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

#[derive(Parser)]
enum Mode {
    /// Runs counters, for `compare-groups`.
    Counter {
        /// The time that is added to each sync.
        sync_delay_millis: u64,
        #[command(flatten)]
        host: Host,
    },
    /// Runs ledgers under continuous writes, for `check-groups`.
    Ledger {
        /// Creates the groups, which the other hosts then open by themselves.
        #[arg(long)]
        create: bool,
        /// A number that no other process of the cluster has used.
        writer: u64,
        /// The file that receives the outcomes of the writes.
        journal: PathBuf,
        #[command(flatten)]
        host: Host,
    },
}

#[derive(Args)]
struct Host {
    /// The number of groups, whose ids start at zero.
    groups: u64,
    id: u64,
    dir: PathBuf,
    /// The addresses of all hosts, whose ids start at one. The first three have these groups.
    #[arg(required = true)]
    addresses: Vec<String>,
}

impl Host {
    fn options(&self) -> Options {
        Options::new(self.id, &self.addresses[self.id as usize - 1], &self.dir)
    }

    fn create_groups<M: RawStateMachine>(&self, groups: &Groups<M>) -> Result<()> {
        let ids: Vec<_> = (0..self.groups).collect();
        start_each(&ids, |group| {
            Ok(groups.create(group, (1..=3).zip(&self.addresses)).map(drop)?)
        })
    }

    /// Waits until each group is open, and has applied `command` on this host.
    async fn write_to_all<M>(&self, groups: &Groups<M>, command: M::Command)
    where
        M: RawStateMachine<Command: Clone>,
    {
        let write = async |group| -> Result<M::Response> {
            Ok(groups.get(group)?.propose(command.clone()).await?)
        };
        let retry = async |group| {
            while write(group).await.is_err() {
                sleep(BACKOFF).await;
            }
        };
        join_all((0..self.groups).map(retry)).await;
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    match Mode::parse() {
        Mode::Counter { sync_delay_millis, host } => {
            counter::run(&host, Duration::from_millis(sync_delay_millis)).await
        }
        Mode::Ledger { create, writer, journal, host } => {
            ledger::run(&host, create, writer, &journal).await
        }
    }
}

/// Calls `start` for each group, on several threads.
fn start_each(groups: &[u64], start: impl Fn(u64) -> Result<()> + Sync) -> Result<()> {
    let chunks = groups.chunks(groups.len().div_ceil(STARTING_THREADS).max(1));
    thread::scope(|scope| {
        let threads: Vec<_> = chunks
            .map(|chunk| scope.spawn(|| chunk.iter().copied().try_for_each(&start)))
            .collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("thread should not panic"))
    })
}

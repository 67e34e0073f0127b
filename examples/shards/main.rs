//! A key-value store with 256 shards on three hosts, which grows to four hosts under load.
//!
//! ```sh
//! cargo run --example shards
//! ```
//!
//! The hosts run in this process, on ports 7401 to 7404, and store their data in a temporary
//! directory. `store.rs` has the code of a host, and this file plays the clients and the operator.

mod store;
#[cfg(test)]
mod tests;

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use littleraft::Replica;
use littleraft_groups::Groups;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::store::{SHARDS, Shard, move_shard, route, shard_of, start_host};

const CLIENTS: u64 = 8;
const CONCURRENT_MOVES: usize = 64;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

type Hosts = Vec<Groups<Shard>>;
type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn address(id: u64) -> String {
    format!("127.0.0.1:740{id}")
}

#[tokio::main]
async fn main() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let start =
        |id, initial| start_host(id, &address(id), &dir.path().join(id.to_string()), initial);
    let initial = [1, 2, 3].map(|id| (id, address(id)));
    println!("starting {SHARDS} shards on three hosts");
    let mut hosts = vec![start(1, &initial)?, start(2, &initial)?, start(3, &initial)?];
    for shard in 0..SHARDS {
        connect(&hosts, shard).await;
    }
    print_hosts(&hosts)?;

    println!("adding host 4, and moving a quarter of the replicas while {CLIENTS} clients write");
    hosts.push(start(4, &[])?);
    let is_done = Arc::new(AtomicBool::new(false));
    let clients = (0..CLIENTS).map(|client| write_keys(hosts.clone(), client, is_done.clone()));
    let clients = JoinSet::from_iter(clients);
    rebalance(&hosts).await?;
    is_done.store(true, Ordering::Relaxed);
    let acknowledged = clients.join_all().await.concat();
    print_hosts(&hosts)?;

    verify(&hosts, &acknowledged).await?;
    for stopped in hosts.iter().map(Groups::stop).collect::<Vec<_>>() {
        stopped.await?;
    }
    println!("verified {} acknowledged writes: none was lost", acknowledged.len());
    Ok(())
}

/// Waits until a host can serve the shard. A real client would try the hosts over the network.
async fn connect(hosts: &Hosts, shard: u64) -> Replica<Shard> {
    loop {
        if let Some(replica) = hosts.iter().find_map(|groups| route(groups, shard)) {
            return replica;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Writes new keys until the moves are done, and returns the acknowledged writes.
async fn write_keys(hosts: Hosts, client: u64, is_done: Arc<AtomicBool>) -> Vec<(String, u64)> {
    let mut acknowledged = Vec::new();
    for value in (0..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
        let key = format!("{client}/{value}");
        let replica = connect(&hosts, shard_of(&key)).await;
        // A write can fail if its replica is being removed. A real client would retry it.
        if replica.propose((key.clone(), value)).await.is_ok() {
            acknowledged.push((key, value));
        }
    }
    acknowledged
}

/// Moves a quarter of each initial host's replicas to host 4, and awaits the old copies' removal.
async fn rebalance(hosts: &Hosts) -> Result<()> {
    let moves: Vec<(u64, u64)> =
        (0..SHARDS).map(|shard| (shard, shard % 4)).filter(|(_, from)| *from != 0).collect();
    for batch in moves.chunks(CONCURRENT_MOVES) {
        let mut tasks = JoinSet::new();
        for &(shard, from) in batch {
            // The next initial host keeps this shard.
            let replica = hosts[from as usize % 3].get(shard)?;
            tasks.spawn(async move { move_shard(&replica, from, 4, &address(4)).await });
        }
        for result in tasks.join_all().await {
            result?;
        }
        println!("  moved {} replicas", batch.len());
    }
    for &(shard, from) in &moves {
        while hosts[from as usize - 1].get(shard).is_ok() {
            sleep(POLL_INTERVAL).await;
        }
    }
    println!("  removed {} old copies", moves.len());
    Ok(())
}

/// Reads each write from the last host that has its shard, which is host 4 if the shard has moved.
async fn verify(hosts: &Hosts, writes: &[(String, u64)]) -> Result<()> {
    let newest_first = hosts.iter().rev().cloned().collect();
    let mut shards = Vec::new();
    for shard in 0..SHARDS {
        shards.push(connect(&newest_first, shard).await.read(|shard| shard.0.clone()).await?);
    }
    match writes.iter().find(|(key, value)| shards[shard_of(key) as usize].get(key) != Some(value))
    {
        Some((key, _)) => Err(format!("the write of {key} was lost").into()),
        None => Ok(()),
    }
}

fn print_hosts(hosts: &Hosts) -> Result<()> {
    for groups in hosts {
        let own = &groups.hosts()[0];
        println!(
            "  host {} has {} shards, and leads {}",
            own.id,
            groups.list()?.len(),
            own.leaders
        );
    }
    Ok(())
}

//! The guided tour. Each step causes a failure, waits for the cluster to recover, and explains it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::sleep;

use crate::cluster::{Cluster, INITIAL_MEMBERS};
use crate::error::DemoError;
use crate::workload::{CLIENTS, Ledger, Workload};

/// The time after which a step is considered to hang.
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The number of writes between two failures.
const WRITES_PER_STEP: usize = 300;

/// Runs the tour on a cluster whose initial members have just been started.
pub async fn run(cluster: &Arc<Cluster>) -> Result<(), DemoError> {
    elect(cluster).await?;
    let workload = write(cluster).await?;
    let killed = kill_leader(cluster, &workload).await?;
    restart(cluster, killed).await?;
    wipe_disk(cluster, &workload).await?;
    verify(cluster, &workload.stop()).await
}

async fn elect(cluster: &Cluster) -> Result<(), DemoError> {
    println!("\n1. Elect a leader");
    for id in INITIAL_MEMBERS {
        catch_up(cluster, id).await?;
    }
    let (leader, term) = wait_for_leader(cluster).await?;
    println!("   Replica {leader} has the votes of a majority, and leads term {term}.");
    println!("   A replica votes once per term, so a term never has two leaders.");
    Ok(())
}

async fn write(cluster: &Arc<Cluster>) -> Result<Workload, DemoError> {
    println!("\n2. Write");
    let workload = Workload::recorded(cluster);
    let writes = wait_for_writes(cluster, &workload).await?;
    println!("   {CLIENTS} clients have written {writes} keys through all three replicas.");
    println!("   A write is acknowledged once two replicas have synced it to disk.");
    println!("   The clients keep writing during the next steps.");
    Ok(workload)
}

async fn kill_leader(cluster: &Cluster, workload: &Workload) -> Result<u64, DemoError> {
    println!("\n3. Kill the leader");
    let (killed, _) = wait_for_leader(cluster).await?;
    let started_at = Instant::now();
    cluster.kill(killed);
    let write = async || {
        let id = cluster.next_healthy().ok()?;
        cluster.client.put(id, "failover", "done").await.ok()
    };
    until(cluster, "a write after the failover", write).await?;
    let failover = started_at.elapsed();
    let (leader, term) = wait_for_leader(cluster).await?;
    println!("   Replica {killed} was killed (SIGKILL), and replica {leader} leads term {term}.");
    println!("   The next write was acknowledged {failover:.0?} after the kill.");
    let writes = wait_for_writes(cluster, workload).await?;
    println!("   Two of three replicas are a majority, so they accepted {writes} more writes.");
    Ok(killed)
}

async fn restart(cluster: &Cluster, id: u64) -> Result<(), DemoError> {
    println!("\n4. Restart the killed replica");
    cluster.start(id)?;
    let time = catch_up(cluster, id).await?;
    println!("   Replica {id} has read its log, and received the missing entries, in {time:.0?}.");
    Ok(())
}

async fn wipe_disk(cluster: &Cluster, workload: &Workload) -> Result<(), DemoError> {
    println!("\n5. Wipe a disk");
    let (leader, _) = wait_for_leader(cluster).await?;
    let id = leader % 3 + 1;
    cluster.kill(id);
    cluster.wipe(id)?;
    cluster.start(id)?;
    println!("   Replica {id} was killed, and started again with all its files deleted.");
    println!("   It has forgotten its votes and its entries, so it must not vote for now.");
    let time = catch_up(cluster, id).await?;
    println!("   It has received the data from the leader, and votes again after {time:.0?}.");
    wait_for_writes(cluster, workload).await?;
    Ok(())
}

async fn verify(cluster: &Cluster, ledger: &Ledger) -> Result<(), DemoError> {
    println!("\n6. Verify");
    for id in INITIAL_MEMBERS {
        let read = async || cluster.client.store(id).await.ok();
        ledger.verify(id, &until(cluster, "a read of all keys", read).await?)?;
    }
    let writes = ledger.0.len();
    println!(
        "   Each replica has all {writes} acknowledged writes: none was lost or applied twice."
    );
    Ok(())
}

/// Waits for a running replica that considers itself the leader, and returns its ID and its term.
async fn wait_for_leader(cluster: &Cluster) -> Result<(u64, u64), DemoError> {
    until(cluster, "a leader", async || {
        let id = cluster.next_healthy().ok()?;
        let status = cluster.client.status(id).await.ok()?;
        (status.leader == Some(id)).then_some((id, status.term))
    })
    .await
}

/// Waits until a replica has all acknowledged writes and is a voter. Returns how long that took.
async fn catch_up(cluster: &Cluster, id: u64) -> Result<Duration, DemoError> {
    let started_at = Instant::now();
    until(cluster, "a replica to catch up", async || {
        // A linearizable read waits until the replica has applied all earlier writes.
        cluster.client.lookup(id, "any key").await.ok()?;
        let status = cluster.client.status(id).await.ok()?;
        status.is_voter.then(|| started_at.elapsed())
    })
    .await
}

async fn wait_for_writes(cluster: &Cluster, workload: &Workload) -> Result<usize, DemoError> {
    let before = workload.acknowledged();
    until(cluster, "writes", async || {
        Some(workload.acknowledged() - before).filter(|&writes| writes >= WRITES_PER_STEP)
    })
    .await
}

/// Repeats `attempt` until it returns a value.
async fn until<T>(
    cluster: &Cluster,
    goal: &'static str,
    attempt: impl AsyncFn() -> Option<T>,
) -> Result<T, DemoError> {
    let deadline = Instant::now() + TIMEOUT;
    while Instant::now() < deadline {
        cluster.check()?;
        if let Some(value) = attempt().await {
            return Ok(value);
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(DemoError::Timeout(goal))
}

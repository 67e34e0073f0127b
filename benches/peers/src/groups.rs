//! The clients and the protocol of `compare-groups`, which are the same for each Rust library.

use std::io;
use std::ops::Range;
use std::time::{Duration, Instant};

use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::{Client, Outcome};

/// The command that each client writes.
pub const COMMAND: &[u8] = &[0; 128];
/// The pause after a failed request.
pub const BACKOFF: Duration = Duration::from_millis(20);
const WARM_UP_MAX: Duration = Duration::from_secs(3);

/// Responds to the requests on the standard input, each of which is a name followed by numbers.
pub async fn serve(mut respond: impl AsyncFnMut(&str, &[u64]) -> Outcome<Value>) -> Outcome {
    for line in io::stdin().lines() {
        let line = line?;
        let (name, numbers) = line.split_once(' ').unwrap_or((&line, ""));
        let numbers = numbers.split_whitespace().map(|word| Ok(word.parse()?));
        println!("{}", respond(name, &numbers.collect::<Outcome<Vec<_>>>()?).await?);
    }
    Ok(())
}

/// Returns the period that is measured, after a warm-up that starts now.
pub fn measured_period(millis: u64) -> Range<Instant> {
    let period = Duration::from_millis(millis);
    let start = Instant::now() + period.min(WARM_UP_MAX);
    start..start + period
}

/// Runs the clients, and returns the number of writes that succeed during the `measured` period.
pub async fn load(clients: Vec<impl Client>, measured: Range<Instant>) -> u64 {
    let tasks = clients.into_iter().map(|client| count_writes(client, measured.clone()));
    tasks.collect::<JoinSet<_>>().join_all().await.into_iter().sum()
}

async fn count_writes(client: impl Client, measured: Range<Instant>) -> u64 {
    let mut writes = 0;
    while Instant::now() < measured.end {
        if !client.write(COMMAND.to_vec()).await {
            sleep(BACKOFF).await;
        } else if measured.contains(&Instant::now()) {
            writes += 1;
        }
    }
    writes
}

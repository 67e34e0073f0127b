//! The `check perf` command, which uses the same workloads and thresholds as etcdctl.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use littleraft_api::etcdserverpb::kv_client::KvClient;
use littleraft_api::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, PutRequest, RangeRequest,
};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tonic::Status;

use super::args::prefix_end;
use super::credentials::Connected;
use super::{ClientError, Endpoints, Printer, maintenance_calls};
use crate::times::seconds;

const VALUE_BYTES: usize = 1024;
/// The fraction of the target write rate required to pass.
const THROUGHPUT_MIN: f64 = 0.9;
const SLOWEST_MAX: Duration = Duration::from_millis(500);
const DEVIATION_MAX: Duration = Duration::from_millis(100);

/// The subcommands of `check`.
#[derive(Clone, Debug, Subcommand)]
pub enum CheckCommand {
    /// Run a write workload and check its throughput and latency.
    Perf(PerfArgs),
}

/// The arguments of `check perf`.
#[derive(Args, Clone, Debug)]
pub struct PerfArgs {
    /// Workload size in writes/s: s (150), m (1000), l (8000) or xl (15000).
    #[arg(long, value_enum, default_value = "s")]
    load: Load,
    /// Prefix for the test keys, which are deleted afterwards.
    #[arg(long, default_value = "/little-raft-check-perf/")]
    prefix: String,
    /// Duration of the workload.
    #[arg(long, default_value = "60s", value_parser = seconds)]
    duration: Duration,
    /// Compact all older revisions afterwards.
    #[arg(long)]
    auto_compact: bool,
    /// Defragment afterwards to release the compacted space.
    #[arg(long)]
    auto_defrag: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Load {
    #[value(alias = "small")]
    S,
    #[value(alias = "medium")]
    M,
    #[value(alias = "large")]
    L,
    #[value(alias = "xLarge")]
    Xl,
}

impl Load {
    /// Returns the target rate in writes/s and the number of concurrent writers.
    fn limits(self) -> (u32, u32) {
        match self {
            Self::S => (150, 50),
            Self::M => (1000, 200),
            Self::L => (8000, 500),
            Self::Xl => (15_000, 1000),
        }
    }
}

pub async fn perf(
    endpoints: &Endpoints,
    args: PerfArgs,
    printer: &mut Printer,
) -> Result<(), ClientError> {
    let mut kv = KvClient::new(endpoints.connect_to_any().await?);
    let all = DeleteRangeRequest {
        key: args.prefix.clone().into(),
        range_end: prefix_end(args.prefix.as_bytes()),
        prev_kv: false,
    };
    let found = RangeRequest {
        key: all.key.clone(),
        range_end: all.range_end.clone(),
        count_only: true,
        ..RangeRequest::default()
    };
    // All keys with the prefix are deleted after the test, so check that no such keys exist yet.
    if kv.range(found).await?.into_inner().count > 0 {
        let text = format!(
            "--prefix: keys with prefix {:?} already exist; choose another prefix",
            args.prefix
        );
        return Err(ClientError::Usage(text));
    }
    let taken = write(&kv, &args).await;
    let deleted = kv.delete_range(all).await?.into_inner();
    if args.auto_compact {
        let request = CompactionRequest {
            revision: deleted.header.map_or(0, |header| header.revision),
            physical: args.auto_defrag,
        };
        kv.compact(request).await?;
    }
    if args.auto_defrag {
        maintenance_calls::defrag(endpoints, printer).await?;
    }
    let verdicts = evaluate(&taken?, args.load.limits().0, args.duration);
    printer.verdicts(&verdicts)?;
    if verdicts.iter().all(|(is_good, _)| *is_good) {
        Ok(())
    } else {
        Err(ClientError::TooSlow)
    }
}

/// Writes at the target rate, or as fast as the cluster allows, and returns the latency of each
/// write.
async fn write(kv: &KvClient<Connected>, args: &PerfArgs) -> Result<Vec<Duration>, Status> {
    let (rate, writers) = args.load.limits();
    let (started_at, next) = (Instant::now(), Arc::new(AtomicU32::new(0)));
    let mut all = JoinSet::new();
    for _ in 0..writers {
        let (mut kv, next, args) = (kv.clone(), Arc::clone(&next), args.clone());
        all.spawn(async move {
            let mut taken = Vec::new();
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                let due = Duration::from_secs(number.into()) / rate;
                if due.max(started_at.elapsed()) >= args.duration {
                    return Ok(taken);
                }
                sleep_until(started_at + due).await;
                let request = PutRequest {
                    key: format!("{}{number}", args.prefix).into(),
                    value: vec![0; VALUE_BYTES].into(),
                    ..PutRequest::default()
                };
                let sent = Instant::now();
                kv.put(request).await?;
                taken.push(sent.elapsed());
            }
        });
    }
    let taken: Result<Vec<_>, Status> = all.join_all().await.into_iter().collect();
    Ok(taken?.concat())
}

/// Returns a pass/fail flag and a description for each measurement.
fn evaluate(taken: &[Duration], rate: u32, duration: Duration) -> [(bool, String); 3] {
    let throughput = taken.len() as f64 / duration.as_secs_f64();
    let slowest = taken.iter().max().copied().unwrap_or_default();
    let seconds = || taken.iter().map(Duration::as_secs_f64);
    let count = taken.len().max(1) as f64;
    let mean = seconds().sum::<f64>() / count;
    let variance = seconds()
        .map(|latency| (latency - mean).powi(2))
        .sum::<f64>()
        / count;
    let (slowest, deviation) = (slowest.as_secs_f64(), variance.sqrt());
    [
        (
            throughput >= THROUGHPUT_MIN * f64::from(rate),
            format!("Throughput is {throughput:.0} writes/s"),
        ),
        (
            slowest <= SLOWEST_MAX.as_secs_f64(),
            format!("Slowest request took {slowest:.6}s"),
        ),
        (
            deviation <= DEVIATION_MAX.as_secs_f64(),
            format!("Stddev is {deviation:.6}s"),
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn high_latency_and_low_throughput_fail_separately() {
        let good = |taken: &[Duration]| {
            evaluate(taken, 10, Duration::from_secs(1)).map(|(is_good, _)| is_good)
        };
        let mut taken = vec![Duration::from_millis(5); 100];
        assert_eq!(good(&taken), [true, true, true]);
        taken[50] = Duration::from_millis(600);
        assert_eq!(good(&taken), [true, false, true]);
        assert_eq!(good(&taken[..8]), [false, true, true]);
        assert_eq!(good(&[]), [false, true, true]);
    }
}

//! Floods a member's ports with one attack after another. A well-behaved client of that member must
//! see no failures, and its median latency may grow at most fivefold.
//!
//! `.ci/floods` runs this test. The flood comes from a second process at the lowest priority, to
//! approximate an attacker on a separate host.

mod attacks;
#[path = "../common/mod.rs"]
mod common;
#[path = "../hostile/mod.rs"]
mod hostile;

use std::process::{Child, Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use little_raft_api::etcdserverpb::kv_client::KvClient;
use little_raft_api::etcdserverpb::{PutRequest, RangeRequest};
use tonic::Status;
use tonic::transport::Channel;

use attacks::{Target, WAYS};
use common::{Server, free_port};
use hostile::{add_users, fill, log_in, with_token};

const SLOWER_MAX: f64 = 5.0;
const MEMORY_MAX: u64 = 2 << 30;
/// The duration of the baseline measurement.
const BEFORE: Duration = Duration::from_secs(2);
/// The delay between rounds of the well-behaved client, so that fast periods do not dominate the
/// samples.
const PAUSE: Duration = Duration::from_millis(2);
/// The request timeout.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Takes the duration of each flood in seconds, followed by the attacks to run (all by default).
#[tokio::main]
async fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if let [first, way, target] = &args[..]
        && first == "flood"
    {
        let target = serde_json::from_str(target).expect("target should be valid JSON");
        tokio::spawn(attacks::flood(way.clone(), target));
        // Exit when the parent does.
        drop(std::io::read_to_string(std::io::stdin()));
        std::process::exit(1);
    }
    let seconds = args.first().map_or(Ok(30), |arg| arg.parse());
    let time = Duration::from_secs(seconds.expect("first argument should be a number"));
    let is_wanted = |way: &&str| args.len() < 2 || args.iter().any(|arg| arg == way);
    println!(
        "attack: median read latency; median write latency (baseline -> flood); maximum \
         latency; peak memory"
    );
    let mut holds = true;
    for way in WAYS.into_iter().filter(is_wanted) {
        holds &= withstands(way, time).await;
    }
    ExitCode::from(u8::from(!holds))
}

/// Returns `true` if the well-behaved client is unaffected. A slow median is measured a second
/// time, because a shared host may slow down by coincidence. A failed request is not retried.
async fn withstands(way: &str, time: Duration) -> bool {
    for _ in 0..2 {
        match is_fast_enough(way, time).await {
            Ok(true) => return true,
            Ok(false) => {}
            Err(status) => {
                println!("{way}: FAILED: {status}");
                break;
            }
        }
    }
    false
}

async fn is_fast_enough(way: &str, time: Duration) -> Result<bool, Status> {
    let (servers, target) = cluster().await;
    let server = &servers[0];
    let before = measure(server, BEFORE).await?;
    let mut flood = start_flood(way, &target);
    let meanwhile = measure(server, time).await;
    let ended = flood.try_wait().expect("failed to poll the flood process");
    assert_eq!(ended, None, "the flood exited early");
    flood.kill().expect("process should be running");
    flood.wait().expect("failed to wait for the process");

    let meanwhile = meanwhile?;
    assert!(
        meanwhile.memory < MEMORY_MAX,
        "{way}: {} bytes",
        meanwhile.memory
    );
    let (mut line, mut holds) = (format!("{way}:"), true);
    for (before, meanwhile) in before.medians.into_iter().zip(meanwhile.medians) {
        let slower = meanwhile.div_duration_f64(before);
        line += &format!(" {before:.2?} -> {meanwhile:.2?} ({slower:.1} times);");
        holds &= slower <= SLOWER_MAX;
    }
    let (slowest, mib) = (meanwhile.slowest, meanwhile.memory >> 20);
    let verdict = if holds { "" } else { ": TOO SLOW" };
    println!("{line} {slowest:.0?}; {mib} MiB{verdict}");
    Ok(holds)
}

/// Starts three members with keys and users. The first also serves the metrics and dashboard ports.
async fn cluster() -> (Vec<Server>, Target) {
    let [metrics, page] = [(); 2].map(|()| format!("127.0.0.1:{}", free_port()));
    let mut servers = Server::three();
    let first = &mut servers[0];
    first.kill();
    first.set_flag("--listen-metrics-urls", &format!("http://{metrics}"));
    first.set_flag("--listen-dashboard-urls", &format!("http://{page}"));
    first.restart();
    let channel = first.channel().await;
    fill(&channel, 30_000).await;
    add_users(&channel).await;
    let target = Target {
        client: first.address().into(),
        peer: first.flag("--listen-peer-urls").replace("http://", ""),
        metrics,
        page,
        guest: log_in(&channel, "guest").await,
        reader: log_in(&channel, "reader").await,
    };
    (servers, target)
}

fn start_flood(way: &str, target: &Target) -> Child {
    let target = serde_json::to_string(target).expect("target should serialize to JSON");
    let mut command = Command::new("nice");
    command.args(["-n", "19"]);
    command.arg(std::env::current_exe().expect("current executable should be known"));
    command.args(["flood", way, &target]).stdin(Stdio::piped());
    command.spawn().expect("process should start")
}

struct Measurements {
    /// The median read and write latencies.
    medians: [Duration; 2],
    slowest: Duration,
    /// The server's peak memory usage in bytes.
    memory: u64,
}

/// Reads and writes for `time`, then checks that a new client can connect, authenticate and do the
/// same.
async fn measure(server: &Server, time: Duration) -> Result<Measurements, Status> {
    let (mut client, begun) = (WellBehavedClient::connect(server).await?, Instant::now());
    let (mut rounds, mut memory) = (Vec::new(), 0);
    while begun.elapsed() < time {
        rounds.push(client.round().await?);
        memory = memory.max(server.memory());
        tokio::time::sleep(PAUSE).await;
    }
    rounds.push(WellBehavedClient::connect(server).await?.round().await?);
    let slowest = *rounds
        .iter()
        .flatten()
        .max()
        .expect("there should be at least one round");
    let medians = [0, 1].map(|kind| {
        rounds.sort_by_key(|round| round[kind]);
        rounds[rounds.len() / 2][kind]
    });
    Ok(Measurements {
        medians,
        slowest,
        memory,
    })
}

struct WellBehavedClient {
    kv: KvClient<Channel>,
    token: String,
}

impl WellBehavedClient {
    async fn connect(server: &Server) -> Result<Self, Status> {
        let (client, _) = timed(async {
            let channel = server.channel().await;
            let token = log_in(&channel, "root").await;
            let kv = KvClient::new(channel);
            Ok(Self { kv, token })
        })
        .await?;
        Ok(client)
    }

    /// Returns the latencies of a small range read and of a write.
    async fn round(&mut self) -> Result<[Duration; 2], Status> {
        let read = RangeRequest {
            key: "own/".into(),
            range_end: "own0".into(),
            ..RangeRequest::default()
        };
        let write = PutRequest {
            key: "own/key".into(),
            value: "value".into(),
            ..PutRequest::default()
        };
        let (_, read) = timed(self.kv.range(with_token(&self.token, read))).await?;
        let (_, write) = timed(self.kv.put(with_token(&self.token, write))).await?;
        Ok([read, write])
    }
}

async fn timed<T>(call: impl Future<Output = Result<T, Status>>) -> Result<(T, Duration), Status> {
    let begun = Instant::now();
    let answer = tokio::time::timeout(CALL_TIMEOUT, call).await;
    let answer = answer.map_err(|_| Status::deadline_exceeded("request timed out"))?;
    Ok((answer?, begun.elapsed()))
}

//! One client floods a port of a member, in one way after the other. The reads and writes of another client of that member go on: none
//! fails, and the median takes at most five times as long as before.
//!
//! `.ci/floods` runs it. The flood comes from a second process of this program, with the lowest priority: the machine that it would
//! have of its own is missing here.

#[path = "../common/mod.rs"]
mod common;
#[path = "../hostile/mod.rs"]
mod hostile;
mod ways;

use std::process::{Child, Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use little_raft_api::etcdserverpb::kv_client::KvClient;
use little_raft_api::etcdserverpb::{PutRequest, RangeRequest};
use tonic::Status;
use tonic::transport::Channel;

use common::{Server, free_port};
use hostile::{add_users, fill, log_in, with_token};
use ways::{Target, WAYS};

const SLOWER_MAX: f64 = 5.0;
const MEMORY_MAX: u64 = 2 << 30;
/// Time in which the honest client is measured without a flood.
const BEFORE: Duration = Duration::from_secs(2);
/// Time between two rounds of the honest client. So it also measures the moments in which the server is slow.
const PAUSE: Duration = Duration::from_millis(2);
/// Time after which a call has failed.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The arguments are the seconds of each flood, and the ways. Without ways, all are tried.
#[tokio::main]
async fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if let [first, way, target] = &args[..]
        && first == "flood"
    {
        let target = serde_json::from_str(target).expect("the parent wrote it");
        tokio::spawn(ways::flood(way.clone(), target));
        // The flood ends with its parent.
        drop(std::io::read_to_string(std::io::stdin()));
        std::process::exit(1);
    }
    let seconds = args.first().map_or(Ok(30), |arg| arg.parse());
    let time = Duration::from_secs(seconds.expect("the first argument is a number"));
    let is_wanted = |way: &&str| args.len() < 2 || args.iter().any(|arg| arg == way);
    println!("way: median of reads, of writes (before -> meanwhile); slowest call; most memory");
    let mut holds = true;
    for way in WAYS.into_iter().filter(is_wanted) {
        holds &= withstands(way, time).await;
    }
    ExitCode::from(u8::from(!holds))
}

/// Returns whether the honest client goes on. A shared machine may become slower just when the flood begins, so a median that is too
/// long is measured once more. A failed call is final.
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
    let ended = flood.try_wait().expect("it can be asked");
    assert_eq!(ended, None, "the flood has ended early");
    flood.kill().expect("it runs");
    flood.wait().expect("it can be waited for");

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

/// Starts three members with keys and users. The first one has all kinds of ports.
async fn cluster() -> (Vec<Server>, Target) {
    let [metrics, page] = [(); 2].map(|()| format!("127.0.0.1:{}", free_port()));
    let mut servers = Server::three();
    let first = &mut servers[0];
    first.kill();
    first.set_flag("--listen-metrics-urls", &format!("http://{metrics}"));
    first.set_flag("--listen-page-urls", &format!("http://{page}"));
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
    let target = serde_json::to_string(target).expect("it has only texts");
    let mut command = Command::new("nice");
    command.args(["-n", "19"]);
    command.arg(std::env::current_exe().expect("this program runs"));
    command.args(["flood", way, &target]).stdin(Stdio::piped());
    command.spawn().expect("it starts")
}

struct Measured {
    /// The medians of reads and of writes.
    medians: [Duration; 2],
    slowest: Duration,
    /// The most bytes that the server has taken.
    memory: u64,
}

/// Reads and writes for this time. At the end, a new client connects, logs in and does so, too.
async fn measure(server: &Server, time: Duration) -> Result<Measured, Status> {
    let (mut client, begun) = (Honest::connect(server).await?, Instant::now());
    let (mut rounds, mut memory) = (Vec::new(), 0);
    while begun.elapsed() < time {
        rounds.push(client.round().await?);
        memory = memory.max(server.memory());
        tokio::time::sleep(PAUSE).await;
    }
    rounds.push(Honest::connect(server).await?.round().await?);
    let slowest = *rounds.iter().flatten().max().expect("there is one");
    let medians = [0, 1].map(|kind| {
        rounds.sort_by_key(|round| round[kind]);
        rounds[rounds.len() / 2][kind]
    });
    Ok(Measured {
        medians,
        slowest,
        memory,
    })
}

struct Honest {
    kv: KvClient<Channel>,
    token: String,
}

impl Honest {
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

    /// Returns the times of a read of a few keys, and of a write.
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
    let answer = answer.map_err(|_| Status::deadline_exceeded("no answer came"))?;
    Ok((answer?, begun.elapsed()))
}

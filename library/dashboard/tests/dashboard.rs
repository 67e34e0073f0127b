//! The dashboard of real replicas, as a browser reads it.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use axum::Router;
use littleraft::config::Config;
use littleraft::transport::MemoryCluster;
use littleraft::{Builder, Context, Replica, StateMachine};
use littleraft_dashboard::Dashboard;
use littleraft_dashboard::frame::{Condition, Frame, State, Verdict};
use littleraft_test_support::{free_address, until};
use tempfile::TempDir;

/// A timeout that only detects a hang.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A state machine that panics with its command.
#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Fragile;

impl StateMachine for Fragile {
    type Command = String;
    type Response = ();

    fn apply(&mut self, command: String, _: &Context) {
        panic!("cannot apply {command}");
    }
}

/// A state machine whose digest is given at startup.
#[derive(serde::Serialize, serde::Deserialize)]
struct Digest<const RELEASE: u8>(u64);

impl<const RELEASE: u8> StateMachine for Digest<RELEASE> {
    type Command = ();
    type Response = ();

    fn apply(&mut self, (): (), _: &Context) {}

    fn digest(&self) -> Option<u64> {
        Some(self.0)
    }

    fn restore(&mut self, _: Self) {}
}

/// A state machine that applies no command while the test holds [`STALL`].
#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Stalling;

static STALL: parking_lot::Mutex<()> = parking_lot::Mutex::new(());

impl StateMachine for Stalling {
    type Command = ();
    type Response = ();

    fn apply(&mut self, (): (), _: &Context) {
        drop(STALL.lock());
    }
}

struct Cluster {
    size: u64,
    transport: MemoryCluster,
    dir: TempDir,
}

impl Cluster {
    fn new(size: u64) -> Self {
        Self { size, transport: MemoryCluster::new(), dir: TempDir::new().unwrap() }
    }

    fn builder<M: StateMachine>(&self, id: u64) -> Builder<M> {
        Replica::builder(id)
            .members((1..=self.size).map(|id| (id, id)))
            .cluster(self.transport.link(id))
            .data_dir(self.dir.path().join(id.to_string()))
    }

    fn serve(&self, id: u64, dashboard: Dashboard, address: SocketAddr) -> Replica<Fragile> {
        let builder = serve(dashboard, self.builder(id), address);
        builder.start(Fragile::default).unwrap()
    }
}

fn serve(dashboard: Dashboard, builder: Builder<Fragile>, address: SocketAddr) -> Builder<Fragile> {
    let (builder, routes) = dashboard.attach(builder);
    spawn_server(routes, address);
    builder
}

fn spawn_server(routes: Router, address: SocketAddr) {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().build().unwrap();
    let listener = runtime.block_on(tokio::net::TcpListener::bind(address));
    let server = axum::serve(listener.unwrap(), routes);
    std::thread::spawn(move || runtime.block_on(server.into_future()));
}

/// Returns the status code and the remaining lines. HTTP/1.0 avoids chunked encoding.
fn get(address: SocketAddr, path: &str, host: &str) -> (u16, impl Iterator<Item = String> + use<>) {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let request = format!("GET {path} HTTP/1.0\r\nHost: {host}\r\n\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    let deadline = Instant::now() + TIMEOUT;
    let lines = BufReader::new(stream)
        .lines()
        .map(|line| line.expect("response should continue or end before the timeout"));
    let mut lines = lines.inspect(move |line| assert!(Instant::now() < deadline, "{line}"));
    let status = lines.next().unwrap();
    (status.split(' ').nth(1).unwrap().parse().unwrap(), lines)
}

fn frames(address: SocketAddr, path: &str) -> impl Iterator<Item = Frame> + use<> {
    let (status, lines) = get(address, path, "localhost");
    assert_eq!(status, 200);
    lines.filter_map(|line| Some(serde_json::from_str(line.strip_prefix("data: ")?).unwrap()))
}

#[test]
fn dashboards_of_peers_are_merged() {
    let cluster = Cluster::new(3);
    let addresses: [_; 3] = std::array::from_fn(|_| free_address());
    let urls = addresses.map(|address| format!("http://{address}"));
    let start = |id| cluster.serve(id, Dashboard::new().peers(&urls), addresses[id as usize - 1]);
    let replicas = [1, 2, 3].map(start);
    let mut frames = frames(addresses[0], "/frames");
    let reporting = |frame: Frame| -> Vec<bool> {
        frame
            .replicas
            .iter()
            .map(|replica| replica.condition == Condition::Runs && !replica.is_inferred)
            .collect()
    };
    assert!(frames.any(|frame| reporting(frame) == [true; 3]));
    replicas[2].stop().wait().unwrap();
    assert!(frames.any(|frame| reporting(frame) == [true, true, false]));
}

#[test]
fn joining_replica_is_shown_without_the_reason() {
    let cluster = Cluster::new(2);
    let address = free_address();
    let first = cluster.serve(1, Dashboard::new(), address);
    let status = first.status_when(|status| status.joining.is_some()).wait();
    let reason = status.unwrap().joining.unwrap().to_string();
    let mut frames = frames(address, "/frames")
        .inspect(|frame| assert!(!format!("{frame:?}").contains(&reason), "{frame:?}"));
    let shows = |frame: &Frame, condition| {
        frame.replicas.iter().any(|replica| replica.condition == condition)
    };
    // The event is the warning that contains the reason.
    assert!(frames.any(|frame| shows(&frame, Condition::Joining) && !frame.events.is_empty()));
    let _second = cluster.builder(2).start(Fragile::default).unwrap();
    assert!(frames.any(|frame| shows(&frame, Condition::Runs)));
}

#[test]
fn replica_that_serves_no_read_is_not_healthy() {
    let cluster = Cluster::new(1);
    let (builder, routes) = Dashboard::new().attach(cluster.builder(1));
    let replica = builder.start(Stalling::default).unwrap();
    let address = free_address();
    spawn_server(routes, address);
    let mut verdicts = frames(address, "/frames").map(|frame| frame.health.verdict);
    assert!(verdicts.any(|verdict| verdict == Verdict::Healthy));
    let stall = STALL.lock();
    let _proposal = replica.propose(());
    assert!(verdicts.any(|verdict| verdict == Verdict::LeaderSlow));
    drop(stall);
    assert!(verdicts.any(|verdict| verdict == Verdict::Healthy));
}

#[test]
fn digest_mismatch_is_shown() {
    assert_fault::<1>("outvoted");
}

#[test]
fn divergence_is_shown() {
    assert_fault::<0>("diverged");
}

/// Checks the fault of a replica whose digest differs from that of two others of release 0.
fn assert_fault<const RELEASE: u8>(fault: &str) {
    let cluster = Cluster::new(3);
    let mut config = Config::default();
    config.digest_interval = Some(Duration::from_millis(50));
    let start = |id| cluster.builder(id).config(config.clone()).start(|| Digest::<0>(0)).unwrap();
    let others = [1, 2].map(start);
    let (builder, routes) = Dashboard::new().attach(cluster.builder(3).config(config.clone()));
    let _third = builder.start(|| Digest::<RELEASE>(1)).unwrap();
    let address = free_address();
    spawn_server(routes, address);
    assert!(get(address, "/frames", "localhost").1.any(|line| {
        // This fails while a diverged leader resigns.
        drop(others[0].propose(()).wait());
        line.contains(&format!(r#""faults":["{fault}"]"#))
    }));
}

#[test]
fn other_observers_are_kept() {
    let cluster = Cluster::new(1);
    let address = free_address();
    let before = Arc::new(AtomicBool::new(false));
    let after = Arc::new(AtomicBool::new(false));
    let observe = |builder: Builder<Fragile>, flag: &Arc<AtomicBool>| {
        let flag = Arc::clone(flag);
        builder.observer(move |_| flag.store(true, Ordering::Relaxed))
    };
    let builder = observe(cluster.builder(1), &before);
    let _replica =
        observe(serve(Dashboard::new(), builder, address), &after).start(Fragile::default).unwrap();
    assert!(frames(address, "/frames").any(|frame| !frame.events.is_empty()));
    let both = || before.load(Ordering::Relaxed) && after.load(Ordering::Relaxed);
    until("both observers to be called", both);
}

#[test]
fn dashboard_ends_with_its_replica() {
    let cluster = Cluster::new(1);
    let address = free_address();
    let replica = cluster.serve(1, Dashboard::new(), address);
    let mut frames = frames(address, "/frames");
    assert!(frames.next().is_some());
    drop(replica);
    // The stream must end, or `get` panics at its deadline.
    for _frame in frames {}
}

#[test]
fn unknown_hosts_are_rejected_and_streams_are_limited() {
    let cluster = Cluster::new(1);
    let address = free_address();
    let _replica = cluster.serve(1, Dashboard::new().peers(["http://peer.invalid:1"]), address);
    for path in ["/", "/about", "/frames", "/reports"] {
        assert_eq!(get(address, path, "evil.example").0, 403, "{path}");
    }
    assert_eq!(get(address, "/", "peer.invalid").0, 200);
    for path in ["/frames", "/reports"] {
        let streams: Vec<_> = (0..70).map(|_| get(address, path, "localhost")).collect();
        let open = streams.iter().filter(|(status, _)| *status == 200);
        assert_eq!(open.count(), 64, "{path}");
        drop(streams);
        until("a free stream", || get(address, path, "localhost").0 == 200);
    }
}

#[test]
fn nested_router_shows_a_failure_without_its_data() {
    let cluster = Cluster::new(1);
    let (builder, dashboard) = Dashboard::new().attach(cluster.builder(1));
    let replica = builder.start(Fragile::default).unwrap();
    let address = free_address();
    spawn_server(Router::new().nest_service("/raft", dashboard), address);

    let (status, mut lines) = get(address, "/raft", "localhost");
    assert!(status == 307 && lines.any(|line| line == "location: ./raft/index.html"));
    for path in ["/raft/", "/raft/index.html", "/raft/main.js"] {
        assert_eq!(get(address, path, "localhost").0, 200, "{path}");
    }

    let mut frames = frames(address, "/raft/frames");
    assert!(
        frames.any(|frame| { frame.replicas.iter().any(|replica| replica.state == State::Leader) })
    );
    replica.propose("a secret".into()).wait().unwrap_err();
    let rest = format!("{:?}", frames.collect::<Vec<_>>());
    assert!(rest.contains("stopped after a failure") && !rest.contains("secret"), "{rest}");
}

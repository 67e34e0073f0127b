//! Export of traces to an OpenTelemetry collector.

mod collector;

use std::time::Duration;

use little_raft_api::etcdserverpb::PutRequest;
use opentelemetry_proto::tonic::trace::v1::Span;
use rustix::process::{WaitOptions, waitpid};
use tonic::{Request, Status};

use crate::bound::block_on;
use crate::cluster::leader;
use crate::common::{Server, disable_elections, free_port, http};
use collector::{Collector, attribute};

const ON: &str = "--enable-distributed-tracing";
const ALL: &str = "--distributed-tracing-sampling-rate=1000000";
/// Exports spans after 20 ms instead of five seconds.
const HURRIED: &str = "OTEL_BSP_SCHEDULE_DELAY=20";
/// The ID of the client's span.
const PARENT: u64 = 7;
const PAUSE: Duration = Duration::from_millis(500);

/// Puts a key. `trace` contains the trace ID and a flag that indicates whether the client requests
/// sampling.
async fn put(server: &Server, trace: Option<(u128, bool)>) -> Result<(), Status> {
    let mut request = Request::new(PutRequest {
        key: "key".into(),
        ..PutRequest::default()
    });
    if let Some((trace, is_sampled)) = trace {
        let parent = format!("00-{trace:032x}-{PARENT:016x}-0{}", u8::from(is_sampled));
        let parent = parent.parse().expect("value should be valid metadata");
        request.metadata_mut().insert("traceparent", parent);
    }
    server.kv().await.put(request).await.map(drop)
}

async fn ready(server: &Server) {
    while put(server, None).await.is_err() {}
}

async fn until(mut holds: impl FnMut() -> bool) {
    while !holds() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Starts three servers and returns them with the leader first.
async fn three(address: &str) -> Vec<Server> {
    let mut servers = Server::three_with(&[ON, address]);
    for server in &servers {
        ready(server).await;
    }
    disable_elections(servers.iter().map(Server::client)).await;
    let leader = leader(&servers).await;
    servers.swap(0, leader);
    servers
}

fn pause(server: &Server) {
    server.pause();
    waitpid(Some(server.pid()), WaitOptions::UNTRACED).expect("process should stop");
}

/// Puts a key in `trace` while the servers in `paused` are suspended for `PAUSE`.
async fn slow_put(server: &Server, trace: u128, paused: &[Server]) {
    paused.iter().for_each(pause);
    let resume = async {
        let waits = "\netcd_server_proposals_pending 1\n";
        until(|| http(server.address(), "/metrics").contains(waits)).await;
        tokio::time::sleep(PAUSE).await;
        for server in paused {
            server.resume();
        }
    };
    let (answer, ()) = tokio::join!(put(server, Some((trace, true))), resume);
    answer.expect("put should succeed after the pause");
}

fn names(spans: &[Span]) -> Vec<&str> {
    spans.iter().map(|span| &span.name[..]).collect()
}

/// Checks that the put in `trace` consists of the consecutive stages in `expected`. Returns the
/// stage during which most of the pause occurred, if any.
async fn slow_stage(collector: &Collector, trace: u128, expected: &[&str]) -> Option<String> {
    let (call, stages) = collector.call(trace).await;
    assert_eq!(call.name, "etcdserverpb.KV/Put");
    assert_eq!(call.parent_span_id, PARENT.to_be_bytes());
    assert_eq!(names(&stages), expected);
    for pair in stages.windows(2) {
        assert_eq!(pair[0].end_time_unix_nano, pair[1].start_time_unix_nano);
    }
    let time =
        |span: &Span| Duration::from_nanos(span.end_time_unix_nano - span.start_time_unix_nano);
    let longest = stages.into_iter().max_by_key(time)?;
    (time(&longest) > PAUSE / 2).then_some(longest.name)
}

/// On a busy disk, another stage can take longer than the injected pause. The test therefore
/// repeats the put until the trace shows the pause or the test times out.
#[test]
fn trace_of_slow_put_shows_the_slow_stage() {
    block_on(async {
        let (collector, address) = Collector::start(0);
        let servers = three(&address).await;
        let on_leader = ["queue", "local fsync", "quorum commit", "apply"];
        let on_follower = ["queue", "forward", "local fsync", "quorum commit", "apply"];
        let mut traces = 1..;
        for (contact, paused, stages, slow) in [
            (&servers[0], &servers[1..], &on_leader[..], "quorum commit"),
            (&servers[1], &servers[..1], &on_follower[..], "forward"),
        ] {
            for trace in traces.by_ref() {
                slow_put(contact, trace, paused).await;
                if slow_stage(&collector, trace, stages).await.as_deref() == Some(slow) {
                    break;
                }
            }
        }
    });
}

#[test]
fn trace_of_failed_put_shows_the_unfinished_stage() {
    block_on(async {
        let (collector, address) = Collector::start(0);
        let servers = three(&address).await;
        servers[1..].iter().for_each(pause);
        let failed = put(&servers[0], Some((1, true))).await;
        failed.expect_err("put should fail without a quorum");
        let (call, stages) = collector.call(1).await;
        let code = attribute(&call, "rpc.response.status_code");
        assert_eq!(code.as_deref(), Some("UNAVAILABLE"));
        assert_eq!(
            call.status.map(|status| status.code),
            Some(2),
            "the span should have an error status"
        );
        assert_eq!(names(&stages), ["queue", "local fsync", "quorum commit"]);
        assert!(attribute(&stages[2], "little_raft.unfinished").is_some());
    });
}

#[test]
fn client_sampling_decision_overrides_sampling_rate() {
    block_on(async {
        for (rate, traces_all) in [
            ("--distributed-tracing-sampling-rate=0", false),
            (ALL, true),
        ] {
            let (collector, address) = Collector::start(0);
            let instance = "ETCD_EXPERIMENTAL_DISTRIBUTED_TRACING_INSTANCE_ID=one";
            let server = Server::ours_in(&[HURRIED, instance], &[ON, &address, rate]);
            ready(&server).await;
            put(&server, Some((1, false)))
                .await
                .expect("put should succeed");
            put(&server, Some((2, true)))
                .await
                .expect("put should succeed");
            let (call, _) = collector.call(2).await;
            let sender = ["service.name", "service.instance.id"].map(|key| attribute(&call, key));
            assert_eq!(sender, [Some("etcd".into()), Some("one".into())]);
            let spans = collector.spans();
            assert!(
                spans
                    .iter()
                    .all(|span| span.trace_id != 1_u128.to_be_bytes())
            );
            let has_roots = spans.iter().any(|span| span.parent_span_id.is_empty());
            assert_eq!(has_roots, traces_all);
        }
    });
}

#[test]
fn unreachable_collector_warns_once_and_fails_no_requests() {
    block_on(async {
        let port = free_port();
        let address = format!("--distributed-tracing-address=127.0.0.1:{port}");
        let one_by_one = "OTEL_BSP_MAX_EXPORT_BATCH_SIZE=1";
        let mut server = Server::ours_in(&[HURRIED, one_by_one], &[ON, &address, ALL]);
        ready(&server).await;
        for _ in 0..20 {
            put(&server, None)
                .await
                .expect("put should succeed without a collector");
        }
        until(|| server.logged().contains("dropping traces")).await;
        let (collector, _) = Collector::start(port);
        put(&server, Some((1, true)))
            .await
            .expect("put should succeed");
        until(|| !collector.spans().is_empty()).await;
        server.stop();
        assert_eq!(server.logged().matches("dropping traces").count(), 1);
    });
}

#[test]
fn hanging_collector_blocks_neither_requests_nor_shutdown() {
    block_on(async {
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await;
        let silent = silent.expect("a port should be free");
        let address = silent
            .local_addr()
            .expect("listener should have an address");
        let address = format!("--distributed-tracing-address={address}");
        let small = "OTEL_BSP_MAX_QUEUE_SIZE=16";
        let mut server = Server::ours_in(&[HURRIED, small], &[ON, &address, ALL]);
        ready(&server).await;
        let _held = silent.accept().await.expect("exporter should connect");
        for _ in 0..20 {
            put(&server, None)
                .await
                .expect("put should succeed without a collector");
        }
        server.request_stop();
        until(|| server.exit_status().is_some()).await;
        assert!(!server.logged().contains("panicked"));
    });
}

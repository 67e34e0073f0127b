//! Export of traces to an OpenTelemetry collector.

mod collector;

use littleraft_api::etcdserverpb::PutRequest;
use littleraft_test_support::{eventually_async, free_address, until};
use rustix::process::{WaitOptions, waitpid};
use tonic::{Request, Status};

use crate::cluster::leader;
use crate::common::Server;
use crate::common::timeouts::block_on;
use collector::{Collector, attribute};

const ENABLE: &str = "--enable-distributed-tracing";
const ALL: &str = "--distributed-tracing-sampling-rate=1000000";
/// Exports spans after 20 ms instead of five seconds.
const SHORT_EXPORT_DELAY: &str = "OTEL_BSP_SCHEDULE_DELAY=20";
/// The ID of the client's span.
const PARENT: u64 = 7;

/// Puts a key. `trace` contains the trace ID and a flag that indicates whether the client requests
/// sampling.
async fn put(server: &Server, trace: Option<(u128, bool)>) -> Result<(), Status> {
    let mut request = Request::new(PutRequest { key: "key".into(), ..PutRequest::default() });
    if let Some((trace, is_sampled)) = trace {
        let parent = format!("00-{trace:032x}-{PARENT:016x}-0{}", u8::from(is_sampled));
        let parent = parent.parse().expect("value should be valid metadata");
        request.metadata_mut().insert("traceparent", parent);
    }
    server.kv().await.put(request).await.map(drop)
}

async fn ready(server: &Server) {
    eventually_async(async || put(server, None).await).await;
}

/// Starts three servers and returns them with the leader first.
async fn three(address: &str) -> Vec<Server> {
    let mut servers = Server::three_with(&[ENABLE, address]);
    for server in &servers {
        ready(server).await;
    }
    let leader = leader(&servers).await;
    servers.swap(0, leader);
    servers
}

fn pause(server: &Server) {
    server.pause();
    waitpid(Some(server.pid()), WaitOptions::UNTRACED).expect("process should stop");
}

#[test]
fn put_is_traced_as_one_span() {
    block_on(async {
        let (collector, address) = Collector::start(0);
        let server = Server::single_with_env(&[SHORT_EXPORT_DELAY], &[ENABLE, &address]);
        ready(&server).await;
        put(&server, Some((1, true))).await.expect("put should succeed");
        let call = collector.request_span(1).await;
        assert_eq!(call.name, "etcdserverpb.KV/Put");
        assert_eq!(call.parent_span_id, PARENT.to_be_bytes());
        let code = attribute(&call, "rpc.response.status_code");
        assert_eq!(code.as_deref(), Some("OK"));
        assert_eq!(collector.spans(), [call]);
    });
}

#[test]
fn span_of_failed_put_has_an_error_status() {
    block_on(async {
        let (collector, address) = Collector::start(0);
        let servers = three(&address).await;
        servers[1..].iter().for_each(pause);
        let failed = put(&servers[0], Some((1, true))).await;
        failed.expect_err("put should fail without a quorum");
        let call = collector.request_span(1).await;
        let code = attribute(&call, "rpc.response.status_code");
        assert_eq!(code.as_deref(), Some("UNAVAILABLE"));
        assert_eq!(
            call.status.map(|status| status.code),
            Some(2),
            "the span should have an error status"
        );
    });
}

#[test]
fn client_sampling_decision_overrides_sampling_rate() {
    block_on(async {
        for (rate, traces_all) in [("--distributed-tracing-sampling-rate=0", false), (ALL, true)] {
            let (collector, address) = Collector::start(0);
            let instance = "ETCD_EXPERIMENTAL_DISTRIBUTED_TRACING_INSTANCE_ID=one";
            let server =
                Server::single_with_env(&[SHORT_EXPORT_DELAY, instance], &[ENABLE, &address, rate]);
            ready(&server).await;
            put(&server, Some((1, false))).await.expect("put should succeed");
            put(&server, Some((2, true))).await.expect("put should succeed");
            let call = collector.request_span(2).await;
            let sender = ["service.name", "service.instance.id"].map(|key| attribute(&call, key));
            assert_eq!(sender, [Some("etcd".into()), Some("one".into())]);
            let spans = collector.spans();
            assert!(spans.iter().all(|span| span.trace_id != 1_u128.to_be_bytes()));
            let has_roots = spans.iter().any(|span| span.parent_span_id.is_empty());
            assert_eq!(has_roots, traces_all);
        }
    });
}

#[test]
fn unreachable_collector_warns_once_and_fails_no_requests() {
    block_on(async {
        let port = free_address().port();
        let address = format!("--distributed-tracing-address=127.0.0.1:{port}");
        let no_batching = "OTEL_BSP_MAX_EXPORT_BATCH_SIZE=1";
        let mut server =
            Server::single_with_env(&[SHORT_EXPORT_DELAY, no_batching], &[ENABLE, &address, ALL]);
        ready(&server).await;
        for _ in 0..20 {
            put(&server, None).await.expect("put should succeed without a collector");
        }
        until("a warning", || server.logged().contains("dropping traces"));
        let (collector, _) = Collector::start(port);
        put(&server, Some((1, true))).await.expect("put should succeed");
        until("a span", || !collector.spans().is_empty());
        server.stop();
        assert_eq!(server.logged().matches("dropping traces").count(), 1);
    });
}

#[test]
fn hanging_collector_blocks_neither_requests_nor_shutdown() {
    block_on(async {
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await;
        let silent = silent.expect("a port should be free");
        let address = silent.local_addr().expect("listener should have an address");
        let address = format!("--distributed-tracing-address={address}");
        let small = "OTEL_BSP_MAX_QUEUE_SIZE=16";
        let mut server =
            Server::single_with_env(&[SHORT_EXPORT_DELAY, small], &[ENABLE, &address, ALL]);
        ready(&server).await;
        let _held = silent.accept().await.expect("exporter should connect");
        for _ in 0..20 {
            put(&server, None).await.expect("put should succeed without a collector");
        }
        server.request_stop();
        until("the server to exit", || server.exit_status().is_some());
        assert!(!server.logged().contains("panicked"));
    });
}

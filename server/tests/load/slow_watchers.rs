//! Thousands of watches whose responses are never read must use little memory, and must not delay
//! writes or other watches.

#![cfg(target_os = "linux")]

use std::time::{Duration, Instant};

use littleraft_api::etcdserverpb::PutRequest;
use littleraft_api::etcdserverpb::kv_client::KvClient;
use littleraft_api::etcdserverpb::watch_request::RequestUnion;
use tokio::task::JoinSet;
use tonic::transport::Channel;

use crate::common::Server;
use crate::common::watches::{Watches, watch};
use crate::concurrency::block_on;

const CONNECTIONS: usize = 20;
const STREAMS: usize = 10_000;
const VALUE_BYTES: usize = 10_000;
/// The number of past writes that each watch requests. Summed over all watches, the resulting
/// events amount to 10 GB.
const MISSED: usize = 100;
/// The number of writes after the watches are created.
const WRITES: usize = 50;
/// The memory limit, which allows for one and a half batches of events per stream.
const MEMORY_MAX: u64 = STREAMS as u64 * (48 << 10);

/// Opens watches and never reads their responses.
async fn open_unread(server: &Server) -> Vec<Watches> {
    let mut opening = JoinSet::new();
    for _ in 0..CONNECTIONS {
        let channel = server.channel().await;
        opening.spawn(async move {
            let mut opened = Vec::new();
            for _ in 0..STREAMS / CONNECTIONS {
                let first = RequestUnion::CreateRequest(watch("key", "", 1));
                let watches = Watches::open_with(channel.clone(), first, false).await;
                opened.push(watches.expect("stream should open"));
            }
            opened
        });
    }
    opening.join_all().await.into_iter().flatten().collect()
}

async fn put(kv: &mut KvClient<Channel>, number: usize) {
    let put = PutRequest {
        key: "key".into(),
        value: vec![number as u8; VALUE_BYTES].into(),
        ..PutRequest::default()
    };
    kv.put(put).await.expect("put should succeed");
}

#[test]
fn unread_watches_use_little_memory_and_delay_nothing() {
    let server = Server::single();
    block_on(async {
        let mut kv = server.kv().await;
        for number in 0..MISSED {
            put(&mut kv, number).await;
        }
        let before = server.memory();
        let unread = open_unread(&server).await;
        assert_eq!(unread.len(), STREAMS);
        let mut read = Watches::open(server.channel().await).await;
        read.watch(watch("key", "", 0)).await;
        let mut slowest = Duration::ZERO;
        for number in 0..WRITES {
            let started_at = Instant::now();
            put(&mut kv, number).await;
            // This panics if the response does not arrive in time.
            let received = read.next().await;
            let event = received.events[0].kv.as_ref().expect("event should have a key");
            assert_eq!(event.value[0], number as u8);
            slowest = slowest.max(started_at.elapsed());
        }
        let more = server.memory().saturating_sub(before);
        println!("{} MiB of additional memory; maximum latency {slowest:?}", more >> 20);
        assert!(more < MEMORY_MAX, "{} MiB of additional memory", more >> 20);
        drop(unread);
    });
}

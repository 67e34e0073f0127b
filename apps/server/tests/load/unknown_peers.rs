//! Unwanted network traffic must neither disturb a cluster under load nor cause an election.

use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use bytes::Bytes;
use littleraft_api::etcdserverpb::PutRequest;
use littleraft_api::etcdserverpb::kv_client::KvClient;
use littleraft_api::mvccpb::KeyValue;
use tonic::{Code, Status};

use crate::common::{PROGRAM, Server, disable_elections, free_url};
use crate::concurrency::block_on;
use crate::three::TestCluster;
use crate::three::ledger::Ledger;
use crate::three::replicas::COUNT;
use crate::three::writer::Writer;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Returns malformed input to send to the ports: handshakes for other protocol versions, truncated
/// handshakes, and arbitrary data.
fn garbage() -> Vec<Vec<u8>> {
    let mut noise = vec![0; 100_000];
    fastrand::Rng::with_seed(1).fill(&mut noise);
    vec![
        noise,
        vec![0xff; 64 << 10],
        vec![0; 64 << 10],
        b"GET / HTTP/1.1\r\nHost: x\r\n".to_vec(),
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\xff\xff\xff\xff\xff\xff\xff\xff\xff".to_vec(),
        b"LR".to_vec(),
        Vec::new(),
    ]
}

async fn unhurried() -> TestCluster {
    let three = TestCluster::start(&[]).await;
    disable_elections(three.clients[..COUNT].iter().cloned()).await;
    three
}

async fn term(three: &TestCluster) -> u64 {
    let status = three.clients[0].status(TIMEOUT).await;
    status.expect("server should respond").raft_term
}

async fn ends_well(three: &mut TestCluster, writer: Writer) {
    three.more(&writer, 50).await;
    let ledger: Ledger = writer.stop().await;
    assert_eq!(ledger.unknown(), 0, "every write should get a response");
    three.prove(&ledger).await;
}

#[test]
fn garbage_on_both_ports_changes_nothing() {
    block_on(async {
        let mut three = unhurried().await;
        let writer = three.write_patiently(4);
        three.more(&writer, 20).await;
        let before = term(&three).await;
        let mut open = Vec::new();
        for which in 0..COUNT {
            for address in [
                three.replicas.peer_address(which),
                three.replicas.client_address(which),
            ] {
                for bytes in garbage() {
                    let mut stream =
                        TcpStream::connect(&address).expect("server should accept connections");
                    // The replica may close the connection at any byte.
                    drop(stream.write_all(&bytes));
                    open.push(stream);
                }
            }
        }
        three.more(&writer, 50).await;
        // Simulate slow senders, which send single bytes and exceed the handshake timeout.
        for stream in &mut open {
            drop(stream.write_all(b"x"));
        }
        three.more(&writer, 50).await;
        assert_eq!(term(&three).await, before, "an election took place");
        for which in 0..COUNT {
            for text in ["not a Little Raft handshake", "not completed in time"] {
                three
                    .until(text, async |three| {
                        let logged = fs::read_to_string(three.replicas.log(which)).ok()?;
                        logged.contains(text).then_some(())
                    })
                    .await;
            }
        }
        drop(open);
        ends_well(&mut three, writer).await;
    });
}

#[test]
fn replica_of_another_cluster_is_rejected() {
    block_on(async {
        let mut three = unhurried().await;
        let writer = three.write_patiently(4);
        let before = term(&three).await;
        let own = free_url();
        let mut initial_members = vec![format!("unknown={own}")];
        for which in 0..COUNT {
            let address = three.replicas.peer_address(which);
            initial_members.push(format!("{which}=http://{address}"));
        }
        let args = ["serve", "--name=unknown", "--initial-cluster-token=other"];
        let cluster = initial_members.join(",");
        let mut unknown = Server::start_member(PROGRAM.as_ref(), &args, &own, &cluster);
        three
            .until("the leader to log the reason", async |three| {
                let mut logs = (0..COUNT).flat_map(|it| fs::read_to_string(three.replicas.log(it)));
                logs.any(|log| log.contains("cannot admit replica"))
                    .then_some(())
            })
            .await;
        three
            .until("the rejected peer to log the reason", async |_| {
                unknown.logged().contains("does not list").then_some(())
            })
            .await;
        three.more(&writer, 50).await;
        assert_eq!(term(&three).await, before, "an election took place");
        unknown.kill();
        ends_well(&mut three, writer).await;
    });
}

/// The proposal queue is limited to 65,536 proposals and 64 MiB.
#[test]
fn proposals_beyond_queue_limit_are_rejected() {
    block_on(async {
        let mut three = TestCluster::described(&[]);
        let alone = 0;
        let others = 1..COUNT;
        // This extends the request timeout to 45 s. On a busy host, filling the queue and restarting
        // the others can take longer than the default.
        three
            .replicas
            .start_with(alone, &["--election-timeout=20000"]);
        others.clone().for_each(|which| three.replicas.start(which));
        three.all_follow().await;
        others.clone().for_each(|which| three.replicas.kill(which));
        three
            .until("the remaining replica to lose its leader", async |three| {
                let status = three.clients[alone].status(TIMEOUT).await.ok()?;
                (status.leader == 0).then_some(())
            })
            .await;
        let channel = three.channel(alone).await;
        let mut puts = tokio::task::JoinSet::new();
        let value = Bytes::from(vec![b'x'; 1 << 20]);
        for number in 0..80 {
            let channel = channel.clone();
            let value = value.clone();
            puts.spawn(async move {
                let key = format!("waits/{number:02}");
                let request = PutRequest {
                    key: key.clone().into(),
                    value,
                    ..PutRequest::default()
                };
                (key, KvClient::new(channel).put(request).await)
            });
        }
        let first = puts
            .join_next()
            .await
            .expect("puts should be pending")
            .expect("task should not panic");
        let rejected = first
            .1
            .expect_err("put should be rejected without a leader");
        assert_eq!(rejected.code(), Code::ResourceExhausted, "{rejected}");
        assert_eq!(rejected.message(), "etcdserver: too many requests");
        others.for_each(|which| three.replicas.start(which));
        // Every write completes, even if the leader that appended it to the log is then replaced.
        let mut done = Vec::new();
        let mut rejected = vec![first.0];
        let started_at = Instant::now();
        while let Some(put) = puts.join_next().await {
            let (key, answer) = put.expect("task should not panic");
            match answer {
                Ok(_) => done.push(key),
                Err(status) if is_definite(&status) => rejected.push(key),
                Err(status) => println!("{key}: {status}"),
            }
        }
        println!(
            "{} applied, {} rejected, in {:?}",
            done.len(),
            rejected.len(),
            started_at.elapsed()
        );
        assert!(
            !done.is_empty(),
            "queued writes should be applied once there is a leader"
        );
        for which in 0..COUNT {
            for key in &done {
                let found = found(&mut three, which, key).await;
                assert!(found.is_some(), "{key} was acknowledged");
            }
            for key in &rejected {
                let found = found(&mut three, which, key).await;
                assert!(found.is_none(), "{key} was rejected but exists");
            }
        }
    });
}

/// Returns whether the error guarantees that the write had no effect and never will.
fn is_definite(status: &Status) -> bool {
    let known = ["etcdserver: no leader", "etcdserver: leader changed"];
    status.code() == Code::ResourceExhausted || known.contains(&status.message())
}

async fn found(three: &mut TestCluster, which: usize, key: &str) -> Option<KeyValue> {
    let read = async |three: &TestCluster| three.clients[which].get(key, TIMEOUT).await.ok();
    three.until("a read", read).await
}

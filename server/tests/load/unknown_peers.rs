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

use crate::cluster::TestCluster;
use crate::cluster::ledger::Ledger;
use crate::cluster::replicas::COUNT;
use crate::cluster::writer::Writer;
use crate::common::{PROGRAM, Server, disable_elections, free_url};
use crate::concurrency::block_on;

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

async fn cluster_without_elections() -> TestCluster {
    let cluster = TestCluster::start(&[]).await;
    disable_elections(cluster.clients[..COUNT].iter().cloned()).await;
    cluster
}

async fn term(cluster: &TestCluster) -> u64 {
    let status = cluster.clients[0].status(TIMEOUT).await;
    status.expect("server should respond").raft_term
}

async fn finish_and_verify(cluster: &mut TestCluster, writer: Writer) {
    cluster.wait_for_writes(&writer, 50).await;
    let ledger: Ledger = writer.stop().await;
    assert_eq!(ledger.unknown(), 0, "every write should get a response");
    cluster.verify(&ledger).await;
}

#[test]
fn garbage_on_both_ports_changes_nothing() {
    block_on(async {
        let mut cluster = cluster_without_elections().await;
        let writer = cluster.write_with_long_timeout(4);
        cluster.wait_for_writes(&writer, 20).await;
        let before = term(&cluster).await;
        let mut open = Vec::new();
        for replica in 0..COUNT {
            for address in
                [cluster.replicas.peer_address(replica), cluster.replicas.client_address(replica)]
            {
                for bytes in garbage() {
                    let mut stream =
                        TcpStream::connect(&address).expect("server should accept connections");
                    // The replica may close the connection at any byte.
                    drop(stream.write_all(&bytes));
                    open.push(stream);
                }
            }
        }
        cluster.wait_for_writes(&writer, 50).await;
        // Simulate slow senders, which send single bytes and exceed the handshake timeout.
        for stream in &mut open {
            drop(stream.write_all(b"x"));
        }
        cluster.wait_for_writes(&writer, 50).await;
        assert_eq!(term(&cluster).await, before, "an election took place");
        for replica in 0..COUNT {
            for text in ["not a Little Raft handshake", "not completed in time"] {
                cluster
                    .until(text, async |cluster| {
                        let logged = fs::read_to_string(cluster.replicas.log(replica)).ok()?;
                        logged.contains(text).then_some(())
                    })
                    .await;
            }
        }
        drop(open);
        finish_and_verify(&mut cluster, writer).await;
    });
}

#[test]
fn replica_of_another_cluster_is_rejected() {
    block_on(async {
        let mut running = cluster_without_elections().await;
        let writer = running.write_with_long_timeout(4);
        let before = term(&running).await;
        let own = free_url();
        let mut initial_members = vec![format!("unknown={own}")];
        for replica in 0..COUNT {
            let address = running.replicas.peer_address(replica);
            initial_members.push(format!("{replica}=http://{address}"));
        }
        let args = ["serve", "--name=unknown", "--initial-cluster-token=other"];
        let cluster = initial_members.join(",");
        let mut unknown = Server::start_member(PROGRAM.as_ref(), &args, &own, &cluster);
        running
            .until("the leader to log the reason", async |running| {
                let mut logs = (0..COUNT)
                    .flat_map(|replica| fs::read_to_string(running.replicas.log(replica)));
                logs.any(|log| log.contains("cannot admit replica")).then_some(())
            })
            .await;
        running
            .until("the rejected peer to log the reason", async |_| {
                unknown.logged().contains("does not list").then_some(())
            })
            .await;
        running.wait_for_writes(&writer, 50).await;
        assert_eq!(term(&running).await, before, "an election took place");
        unknown.kill();
        finish_and_verify(&mut running, writer).await;
    });
}

/// The proposal queue is limited to 65,536 proposals and 64 MiB.
#[test]
fn proposals_beyond_queue_limit_are_rejected() {
    block_on(async {
        let mut cluster = TestCluster::new(&[]);
        let lone_replica = 0;
        let others = 1..COUNT;
        // This extends the request timeout to 45 s. On a busy host, filling the queue and
        // restarting the others can take longer than the default.
        cluster.replicas.start_with(lone_replica, &["--election-timeout=20000"]);
        for replica in others.clone() {
            cluster.replicas.start(replica);
        }
        cluster.wait_for_leader().await;
        for replica in others.clone() {
            cluster.replicas.kill(replica);
        }
        cluster
            .until("the remaining replica to lose its leader", async |cluster| {
                let status = cluster.clients[lone_replica].status(TIMEOUT).await.ok()?;
                (status.leader == 0).then_some(())
            })
            .await;
        let channel = cluster.channel(lone_replica).await;
        let mut puts = tokio::task::JoinSet::new();
        let value = Bytes::from(vec![b'x'; 1 << 20]);
        for number in 0..80 {
            let channel = channel.clone();
            let value = value.clone();
            puts.spawn(async move {
                let key = format!("waits/{number:02}");
                let request =
                    PutRequest { key: key.clone().into(), value, ..PutRequest::default() };
                (key, KvClient::new(channel).put(request).await)
            });
        }
        let (first_key, first_response) =
            puts.join_next().await.expect("puts should be pending").expect("task should not panic");
        let rejected = first_response.expect_err("put should be rejected without a leader");
        assert_eq!(rejected.code(), Code::ResourceExhausted, "{rejected}");
        assert_eq!(rejected.message(), "etcdserver: too many requests");
        for replica in others {
            cluster.replicas.start(replica);
        }
        // Every write completes, even if the leader that appended it to the log is then replaced.
        let mut done = Vec::new();
        let mut rejected = vec![first_key];
        let started_at = Instant::now();
        while let Some(put) = puts.join_next().await {
            let (key, response) = put.expect("task should not panic");
            match response {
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
        assert!(!done.is_empty(), "queued writes should be applied once there is a leader");
        for replica in 0..COUNT {
            for key in &done {
                let found = read_key(&mut cluster, replica, key).await;
                assert!(found.is_some(), "{key} was acknowledged");
            }
            for key in &rejected {
                let found = read_key(&mut cluster, replica, key).await;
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

async fn read_key(cluster: &mut TestCluster, replica: usize, key: &str) -> Option<KeyValue> {
    let read = async |cluster: &TestCluster| cluster.clients[replica].get(key, TIMEOUT).await.ok();
    cluster.until("a read", read).await
}

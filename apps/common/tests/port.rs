//! Tests the client port under a low file descriptor limit. The limit is per process, so this test
//! has its own binary.

use std::fs::File;
use std::time::Duration;

use apps_common::Port;
use rustix::process::{Resource, Rlimit, setrlimit};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

const FILES: u64 = 64;

/// The clock is paused, so timeouts expire as soon as the runtime is idle.
#[tokio::test(start_paused = true)]
async fn connections_do_not_use_reserved_file_descriptors() {
    let limit = Rlimit {
        current: Some(FILES / 2),
        maximum: Some(FILES),
    };
    setrlimit(Resource::Nofile, limit).expect("lowering the limit should succeed");
    let listener = TcpListener::bind("127.0.0.1:0")
        .await
        .expect("bind should succeed");
    let address = listener.local_addr().expect("listener should be bound");
    let mut port = Port::new(listener).expect("listen should succeed");

    let mut connected = Vec::new();
    loop {
        let client = TcpStream::connect(address)
            .await
            .expect("connection should enter the backlog");
        match timeout(Duration::from_secs(10), port.accept()).await {
            Ok((accepted, _)) => connected.push((client, accepted)),
            Err(_) => break,
        }
    }
    assert!(connected.len() > 5, "accepted only {}", connected.len());
    let files = (0..FILES / 2)
        .map(|_| File::open("/dev/null").expect("reserved descriptors should be available"));
    drop(files.collect::<Vec<_>>());

    connected.pop();
    let client = TcpStream::connect(address)
        .await
        .expect("connection should enter the backlog");
    let expected = client.local_addr().expect("client should be connected");
    // The connection that timed out above may still be ahead of this one in the backlog. The
    // deadline is in real time, because the paused clock does not wait for the network.
    tokio::time::resume();
    let accept = async { while port.accept().await.1 != expected {} };
    timeout(Duration::from_secs(120), accept)
        .await
        .expect("closing a connection should make room for another one");
}

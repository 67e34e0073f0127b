//! Tests for the detection of dead connections and crashed peers.

mod common;

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::thread;
use std::time::Duration;

use littleraft_net::Options;
use littleraft_test_support::until;

use common::*;

/// Returns two endpoints. The second one's address is a proxy that forwards 100 KiB/s. Incrementing
/// the returned epoch makes the proxy discard the data of all existing connections.
fn pair_with_proxy() -> (Endpoint, Endpoint, Arc<AtomicUsize>) {
    let options = Options {
        stall_timeout: Duration::from_secs(3),
        idle_timeout: NEVER,
        ..Options::default()
    };
    let (one, mut two) = pair(options);
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let target = std::mem::replace(&mut two.address, proxy.local_addr().unwrap().to_string());
    let epoch = Arc::new(AtomicUsize::new(0));
    let shared = epoch.clone();
    thread::spawn(move || {
        for client in proxy.incoming().flatten() {
            if let Ok(server) = TcpStream::connect(&target) {
                bridge(&client, &server, &shared);
            }
        }
    });
    one.send(&two.address, read(1, 2, 1));
    two.recorder.wait_messages(1);
    (one, two, epoch)
}

/// Forwards data in both directions.
fn bridge(client: &TcpStream, server: &TcpStream, epoch: &Arc<AtomicUsize>) {
    for (from, to) in [(client, server), (server, client)] {
        forward(from.try_clone().unwrap(), to.try_clone().unwrap(), epoch.clone());
    }
}

fn forward(mut from: TcpStream, mut to: TcpStream, epoch: Arc<AtomicUsize>) {
    let opened_in = epoch.load(SeqCst);
    let mut buffer = [0; 10 << 10];
    thread::spawn(move || {
        while let Ok(count @ 1..) = from.read(&mut buffer) {
            if epoch.load(SeqCst) == opened_in && to.write_all(&buffer[..count]).is_err() {
                break;
            }
            thread::sleep(Duration::from_micros(10 * count as u64));
        }
        // This fails only if the connection is already closed.
        let _ = to.shutdown(Shutdown::Both);
    });
}

#[test]
fn dead_connection_is_replaced_despite_incoming_traffic() {
    let (one, two, epoch) = pair_with_proxy();
    epoch.fetch_add(1, SeqCst);
    until("a message arrives on a new connection", || {
        two.send(&one.address, read(2, 1, 1));
        one.send(&two.address, read(1, 2, 2));
        two.recorder.with(|record| record.messages.len() > 1)
    });
    assert_eq!(one.recorder.with(|record| record.crashed.len()), 0);
}

#[test]
fn idle_dead_connection_is_detected() {
    let (one, _two, epoch) = pair_with_proxy();
    epoch.fetch_add(1, SeqCst);
    one.wait_unreachable("acknowledged no data", 1);
}

#[test]
fn slow_and_idle_connections_are_kept() {
    let (one, two, _) = pair_with_proxy();
    one.send(&two.address, append(1, 2, 2, vec![0; 500 << 10].into()));
    two.recorder.wait_messages(2);
    assert_eq!(one.recorder.with(|record| record.unreachable.clone()), []);
}

#[test]
fn refused_connection_indicates_a_crash_only_after_the_peer_has_disconnected() {
    let (one, two) = pair(Options { idle_timeout: NEVER, ..Options::default() });
    two.send(&one.address, read(2, 1, 1));
    one.recorder.wait_messages(1);
    // This proxy refuses connections once it has forwarded the first two.
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = proxy.local_addr().unwrap().to_string();
    one.send(&address, read(1, 2, 1));
    let connections: Vec<TcpStream> = proxy.incoming().flatten().take(2).collect();
    drop(proxy);
    for client in &connections {
        let server = TcpStream::connect(&two.address).unwrap();
        bridge(client, &server, &Arc::default());
    }
    until("a message arrives", || {
        one.send(&address, read(1, 2, 1));
        one.send(&address, append(1, 2, 1, Default::default()));
        two.recorder.with(|record| !record.messages.is_empty())
    });
    for stream in &connections {
        // This fails only if the connection is already closed.
        let _ = stream.shutdown(Shutdown::Both);
    }
    one.wait_unreachable("refused", 8);
    assert_eq!(one.recorder.with(|record| record.crashed.len()), 0);
    drop(two);
    let crashed = one.recorder.wait("a crash", |record| record.crashed.first().cloned());
    assert_eq!(crashed, address);
}

#[test]
fn reset_indicates_no_crash_even_after_the_peer_has_disconnected() {
    // Without its target, the proxy accepts each connection and closes it.
    let (one, two, _) = pair_with_proxy();
    drop(two);
    one.wait_unreachable("reset", 8);
    assert_eq!(one.recorder.with(|record| record.crashed.len()), 0);
}

#[test]
fn failed_lookup_is_reported() {
    let one = start(listen());
    one.send("no port", read(1, 3, 1));
    one.wait_unreachable("cannot resolve no port", 3);
}

//! Tests for the detection of dead connections and crashed peers.

mod common;

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::thread;
use std::time::Duration;

use common::*;
use little_raft_core::ReplicaId;
use little_raft_net::Options;

/// Returns replicas 1 and 2, of which 1 dials through a proxy that forwards 100 KiB/s. Incrementing
/// the returned epoch makes the proxy discard the data of all existing connections.
fn pair_with_proxy() -> (End, End, Arc<AtomicUsize>) {
    let options = Options {
        stall_timeout: Duration::from_secs(3),
        ..Options::default()
    };
    let (one, two) = (listen_with(options.clone()), listen_with(options));
    let two = start(two, hello(2), peers([(1, &address(&one))]));
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let one = start(
        one,
        hello(1),
        peers([(2, &proxy.local_addr().unwrap().to_string())]),
    );
    let epoch = Arc::new(AtomicUsize::new(0));
    let (target, shared) = (two.address.clone(), epoch.clone());
    thread::spawn(move || {
        for near in proxy.incoming().flatten() {
            if let Ok(far) = TcpStream::connect(&target) {
                forward(
                    near.try_clone().unwrap(),
                    far.try_clone().unwrap(),
                    shared.clone(),
                );
                forward(far, near, shared.clone());
            }
        }
    });
    one.tcp.send(ReplicaId(2), read(1, 2, 1));
    two.recorder.wait_messages(1);
    (one, two, epoch)
}

fn forward(mut from: TcpStream, mut to: TcpStream, epoch: Arc<AtomicUsize>) {
    let (opened_in, mut buffer) = (epoch.load(SeqCst), [0; 10 << 10]);
    thread::spawn(move || {
        while let Ok(count @ 1..) = from.read(&mut buffer) {
            if epoch.load(SeqCst) == opened_in && to.write_all(&buffer[..count]).is_err() {
                break;
            }
            thread::sleep(Duration::from_micros(10 * count as u64));
        }
        to.shutdown(Shutdown::Both)
    });
}

fn wait_for_errors(end: &End, part: &str, count: usize) {
    end.recorder.wait(part, |record| {
        record
            .disconnected
            .iter()
            .filter(|it| it.contains(part))
            .nth(count - 1)
            .map(drop)
    });
}

#[test]
fn dead_connection_is_replaced_despite_incoming_traffic() {
    let (one, two, epoch) = pair_with_proxy();
    epoch.fetch_add(1, SeqCst);
    until("a message arrives on a new connection", || {
        two.tcp.send(ReplicaId(1), read(2, 1, 1));
        one.tcp.send(ReplicaId(2), read(1, 2, 2));
        two.recorder.with(|record| record.messages.len() > 1)
    });
    assert_eq!(one.recorder.with(|record| record.crashed.len()), 0);
}

#[test]
fn idle_dead_connection_is_detected() {
    let (one, _two, epoch) = pair_with_proxy();
    epoch.fetch_add(1, SeqCst);
    wait_for_errors(&one, "acknowledged no data", 1);
}

#[test]
fn slow_and_idle_connections_are_kept() {
    let (one, two, _) = pair_with_proxy();
    one.tcp
        .send(ReplicaId(2), append(1, 2, 2, vec![0; 500 << 10].into()));
    two.recorder.wait_messages(2);
    assert_eq!(
        one.recorder.with(|record| record.disconnected.clone()),
        [""; 0]
    );
}

#[test]
fn refusal_indicates_a_crash_only_after_the_peer_has_disconnected() {
    let one = start(listen(), hello(1), peers([(2, "127.0.0.1:1")]));
    let two = start(
        listen().reached_at("127.0.0.1:1"),
        hello(2),
        peers([(1, &one.address)]),
    );
    two.tcp.send(ReplicaId(1), read(2, 1, 1));
    one.recorder.wait_messages(1);
    // The first refusals may be from dials that ended before the peer had connected.
    for _ in 0..2 {
        one.recorder.with(std::mem::take);
        wait_for_errors(&one, "refused", 4);
    }
    assert_eq!(one.recorder.with(|record| record.crashed.len()), 0);
    drop(two);
    let crashed = one
        .recorder
        .wait("a crash", |record| record.crashed.first().copied());
    assert_eq!(crashed, ReplicaId(2));
}

#[test]
fn reset_and_failed_lookup_indicate_no_crash() {
    let closing = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = closing.local_addr().unwrap().to_string();
    thread::spawn(move || closing.incoming().for_each(drop));
    let one = start(listen(), hello(1), peers([(2, &address), (3, "no port")]));
    wait_for_errors(&one, "reset", 3);
    wait_for_errors(&one, "cannot resolve no port", 3);
    assert_eq!(one.recorder.with(|record| record.crashed.len()), 0);
}

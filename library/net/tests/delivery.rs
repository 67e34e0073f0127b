//! Tests for message exchange and connection loss between two endpoints.

mod common;

use std::io::{self, Read};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use littleraft_core::{Codec, DecodeError, MemberId, Message};
use littleraft_net::{BindError, Handler, Options, Tcp};
use littleraft_test_support::{free_address, until};

use common::*;

#[test]
fn message_and_reply_are_delivered() {
    let (one, two) = pair(Options::default());
    one.send(&two.address, read(1, 2, 11));
    assert_eq!(two.recorder.wait_messages(1), [read(1, 2, 11)]);
    two.send(&one.address, read(2, 1, 12));
    assert_eq!(one.recorder.wait_messages(1), [read(2, 1, 12)]);
}

/// A replica that is joining has no cluster yet, and only the address of its recipient.
#[test]
fn message_without_cluster_or_recipient_is_delivered() {
    let (one, two) = pair(Options::default());
    let message = Message { cluster: 0, to: MemberId::new(0, 0), term: 0, ..read(1, 2, 1) };
    one.send(&two.address, message.clone());
    assert_eq!(two.recorder.wait_messages(1), [message]);
}

#[test]
fn names_are_resolved() {
    let (one, two) = pair(Options::default());
    let port = two.tcp.local_addr().port();
    one.send(&format!("localhost:{port}"), read(1, 2, 1));
    two.recorder.wait_messages(1);
}

#[test]
fn per_thread_order_is_preserved_under_load() {
    const THREADS: u64 = 8;
    const EACH: u64 = 2000;
    let options = Options { max_queue_bytes: 1 << 30, ..Options::default() };
    let (one, two) = pair(options);
    let senders: Vec<_> = (0..THREADS)
        .map(|thread| {
            let tcp = one.tcp.clone();
            let address = two.address.clone();
            thread::spawn(move || {
                for count in 0..EACH {
                    let number = thread * EACH + count;
                    let payload = Bytes::from(vec![thread as u8; (count as usize % 7) * 500]);
                    tcp.send(&address, &append(1, 2, number, payload));
                }
            })
        })
        .collect();
    senders.into_iter().for_each(|sender| sender.join().unwrap());
    let all = two.recorder.wait_messages((THREADS * EACH) as usize);
    for thread in 0..THREADS {
        let numbers = all.iter().map(number).filter(|number| number / EACH == thread);
        assert!(numbers.eq(thread * EACH..(thread + 1) * EACH));
    }
}

#[test]
fn large_messages_arrive_intact() {
    let (one, two) = pair(Options::default());
    for (number, size) in [1 << 10, 16 << 10, 64 << 10, 1 << 20, 16 << 20].into_iter().enumerate() {
        let payload: Bytes = (0..size).map(|at: usize| ((at * 31) >> 3) as u8).collect();
        let sent = append(1, 2, number as u64, payload);
        one.send(&two.address, sent.clone());
        let received = two.recorder.wait_messages(number + 1);
        assert!(received[number] == sent, "message of {size} bytes differs");
    }
}

#[test]
fn oversized_message_is_dropped_and_reported() {
    let (one, two) = pair(Options { max_frame_bytes: 1000, ..Options::default() });
    one.send(&two.address, append(1, 2, 1, vec![0; 2000].into()));
    one.recorder.wait_rejection("exceeds the limit of 1000");
    one.send(&two.address, read(1, 2, 2));
    assert_eq!(two.recorder.wait_messages(1), [read(1, 2, 2)]);
}

#[test]
fn full_queue_drops_appends_and_reports_peer() {
    // A peer that completes the handshake and then stops reading, because its handler blocks.
    struct Blocking(parking_lot::Mutex<()>);
    impl Handler for Blocking {
        fn deliver(&self, _: Bytes) -> Result<(), DecodeError> {
            drop(self.0.lock());
            Ok(())
        }
        fn unreachable(&self, _: &str, _: &io::Error) {}
    }
    let one = listen_with(Options {
        max_queue_bytes: 1 << 20,
        stall_timeout: NEVER,
        ..Options::default()
    });
    let two = listen();
    let handler = Arc::new(Blocking(parking_lot::Mutex::new(())));
    let guard = handler.0.lock();
    let two = two.start(handler.clone()).unwrap();
    let one = start(one);
    let second = two.local_addr().to_string();
    for number in 0..400 {
        one.send(&second, append(1, 2, number, vec![0; 100_000].into()));
    }
    one.wait_unreachable("queue is full", 1);
    drop(guard);
    two.stop();
}

#[test]
fn restarted_peer_is_redialed() {
    let (one, two) = pair(Options::default());
    one.send(&two.address, read(1, 2, 1));
    two.recorder.wait_messages(1);
    let address = two.address.clone();
    two.tcp.stop();
    drop(two);
    one.wait_unreachable("refused", 1);
    let listener = Tcp::bind(&address, Options::default()).unwrap();
    let two = start(listener);
    // The restarted peer dials this replica, which signals that it is reachable again.
    two.send(&one.address, read(2, 1, 2));
    one.recorder.wait_messages(1);
    until("the restarted peer gets a message", || {
        one.send(&two.address, read(1, 2, 3));
        two.recorder.with(|record| !record.messages.is_empty())
    });
}

#[test]
fn unused_address_is_no_longer_dialed_or_counted() {
    let one = start(listen_with(Options {
        max_peers: 1,
        idle_timeout: Duration::from_secs(2),
        handshake_timeout: NEVER,
        ..Options::default()
    }));
    let silent_peer = TcpListener::bind("127.0.0.1:0").unwrap();
    one.send(&silent_peer.local_addr().unwrap().to_string(), read(1, 2, 1));
    // Only stopping the link ends this dial.
    let (mut stream, _) = silent_peer.accept().unwrap();
    io::copy(&mut stream, &mut io::sink()).unwrap();

    let two = start(listen());
    one.send(&two.address, read(1, 2, 1));
    two.recorder.wait_messages(1);
}

#[test]
fn number_of_addresses_is_bounded() {
    let one = start(listen_with(Options { max_peers: 1, ..Options::default() }));
    one.send("127.0.0.1:1", read(1, 2, 1));
    one.send("127.0.0.1:2", read(1, 3, 1));
    one.wait_unreachable("too many peers", 1);
}

#[test]
fn port_in_use_is_reported() {
    let one = listen();
    let error = Tcp::bind(&address(&one), Options::default()).unwrap_err();
    assert!(matches!(error, BindError::InUse { .. }));
    assert!(error.to_string().contains("the port is in use; stop the process"), "{error}");
    let error = Tcp::bind("not an address", Options::default()).unwrap_err();
    assert!(matches!(error, BindError::Address { .. }));
}

#[test]
fn overlapping_addresses_do_not_blame_another_process() {
    let address = free_address();
    let listener = Tcp::bind(&address.to_string(), Options::default()).unwrap();
    let error = listener.and_on(&address.to_string()).unwrap_err();
    assert!(error.to_string().contains("overlaps"), "{error}");

    // The result depends on whether the host has IPv6, and on its `bindv6only` setting.
    let [ipv4, ipv6] = ["0.0.0.0", "[::]"].map(|host| format!("{host}:{}", address.port()));
    let result = Tcp::bind(&ipv4, Options::default()).unwrap().and_on(&ipv6);
    assert!(!matches!(result, Err(BindError::InUse { .. })), "{result:?}");

    let other = listen();
    let error = listen().and_on(&other.local_addr().to_string()).unwrap_err();
    assert!(matches!(error, BindError::InUse { .. }), "{error}");
}

#[test]
fn stop_joins_all_threads_promptly() {
    // The watchdog expires before these timeouts, so the test fails if `stop` waits for them.
    let hour = Duration::from_secs(3_600);
    let (one, two) = pair(Options {
        connect_timeout: hour,
        handshake_timeout: hour,
        frame_timeout: hour,
        ..Options::default()
    });
    one.send(&two.address, read(1, 2, 1));
    one.send(&two.address, chunk(1, 2, 1, vec![0; 1000].into()));
    two.recorder.wait_messages(2);
    // One connection stalls in its handshake, and one peer never responds to the greeting.
    let _silent = TcpStream::connect(&two.address).unwrap();
    let silent_peer = TcpListener::bind("127.0.0.1:0").unwrap();
    two.send(&silent_peer.local_addr().unwrap().to_string(), read(2, 3, 1));
    let (mut greeted, _) = silent_peer.accept().unwrap();
    greeted.read_exact(&mut [0]).unwrap();
    two.tcp.stop();
    // Every thread held a reference to the handler through the shared state.
    drop(two.tcp);
    assert_eq!(Arc::strong_count(&two.recorder), 1);
}

/// Linux ignores connection requests while the backlog is full, just like a partitioned host.
#[cfg(target_os = "linux")]
#[test]
fn blocked_connect_times_out_and_is_interrupted_by_stop() {
    let full = TcpListener::bind("127.0.0.1:0").unwrap();
    rustix::net::listen(&full, 0).unwrap();
    let address = full.local_addr().unwrap().to_string();
    let _queued = TcpStream::connect(&address).unwrap();
    let [unlimited, limited] = [NEVER, Duration::from_millis(100)].map(|connect_timeout| {
        let end = start(listen_with(Options {
            connect_timeout,
            idle_timeout: NEVER,
            ..Options::default()
        }));
        end.send(&address, read(1, 2, 1));
        end
    });
    limited.wait_unreachable("timed out", 3);
    unlimited.tcp.stop();
}

#[test]
fn snapshot_does_not_delay_messages() {
    assert_urgent_overtakes(|number, data| chunk(1, 2, number, data));
}

#[test]
fn entries_do_not_delay_messages() {
    assert_urgent_overtakes(|number, data| append(1, 2, number, data));
}

fn assert_urgent_overtakes(large: impl Fn(u64, Bytes) -> Message) {
    const URGENT: u64 = 1000;
    // Blocks the large messages until the urgent one arrives, so that they form a backlog even if
    // the receiver is faster than the sender.
    struct Gate(Arc<Recorder>);
    impl Handler for Gate {
        fn deliver(&self, payload: Bytes) -> Result<(), DecodeError> {
            if number(&Message::from_bytes(payload.clone())?) != URGENT {
                self.0.wait("the urgent message", |record| {
                    (!record.messages.is_empty()).then_some(())
                });
            }
            self.0.deliver(payload)
        }
        fn unreachable(&self, _: &str, _: &io::Error) {}
    }
    let options =
        Options { max_queue_bytes: 200 << 20, stall_timeout: NEVER, ..Options::default() };
    let one = listen_with(options);
    let two = listen();
    let recorder = Arc::new(Recorder::default());
    let gate = Arc::new(Gate(recorder.clone()));
    let second = address(&two);
    let _two = two.start(gate).unwrap();
    let one = start(one);
    let data = Bytes::from(vec![1; 1 << 20]);
    for number in 0..100 {
        one.send(&second, large(number, data.clone()));
    }
    one.send(&second, read(1, 2, URGENT));
    let all = recorder.wait_messages(101);
    assert_eq!(number(&all[0]), URGENT);
    assert!(all[1..].iter().map(number).eq(0..100));
}

/// Simulates a firewall that silently drops part of the handshake.
#[test]
fn stalled_handshake_is_retried() {
    let one = start(listen_with(Options {
        handshake_timeout: Duration::from_secs(1),
        ..Options::default()
    }));
    let silent_peer = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent_peer.local_addr().unwrap().to_string();
    one.send(&address, read(1, 2, 1));
    // The links for urgent and bulk messages each dial once, so a third connection is a retry.
    let _silent: Vec<_> = silent_peer.incoming().take(3).collect();
    one.recorder.wait_rejection("not completed in time");
}

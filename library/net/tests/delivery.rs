//! Tests for message exchange and connection loss between two endpoints.

mod common;

use std::io::{Read, Write, copy};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use common::*;
use little_raft_core::{Message, ReplicaId};
use little_raft_net::{BindError, Handler, Options, Tcp};

#[test]
fn message_and_reply_are_delivered() {
    let (one, two) = pair(Options::default());
    one.tcp.send(ReplicaId(2), read(1, 2, 11));
    assert_eq!(two.recorder.wait_messages(1), [read(1, 2, 11)]);
    two.tcp.send(ReplicaId(1), read(2, 1, 12));
    assert_eq!(one.recorder.wait_messages(1), [read(2, 1, 12)]);
}

#[test]
fn names_are_resolved() {
    let (one, two) = (listen(), listen());
    let port = two.local_addr().port();
    let first = address(&one);
    let one = start(one, hello(1), peers([(2, &format!("localhost:{port}"))]));
    let two = start(two, hello(2), peers([(1, &first)]));
    one.tcp.send(ReplicaId(2), read(1, 2, 1));
    two.recorder.wait_messages(1);
}

#[test]
fn per_thread_order_is_preserved_under_load() {
    const THREADS: u64 = 8;
    const EACH: u64 = 2000;
    let options = Options {
        max_queue_bytes: 1 << 30,
        ..Options::default()
    };
    let (one, two) = pair(options);
    let senders: Vec<_> = (0..THREADS)
        .map(|thread| {
            let tcp = one.tcp.clone();
            thread::spawn(move || {
                for count in 0..EACH {
                    let number = thread * EACH + count;
                    let payload = Bytes::from(vec![thread as u8; (count as usize % 7) * 500]);
                    tcp.send(ReplicaId(2), append(1, 2, number, payload));
                }
            })
        })
        .collect();
    senders.into_iter().for_each(|it| it.join().unwrap());
    let all = two.recorder.wait_messages((THREADS * EACH) as usize);
    for thread in 0..THREADS {
        let of_thread = all.iter().map(number).filter(|it| it / EACH == thread);
        assert!(of_thread.eq(thread * EACH..(thread + 1) * EACH));
    }
    assert_eq!(one.tcp.counts().dropped, 0);
}

#[test]
fn large_messages_arrive_intact() {
    let (one, two) = pair(Options::default());
    for (number, size) in [1 << 10, 16 << 10, 64 << 10, 1 << 20, 16 << 20]
        .into_iter()
        .enumerate()
    {
        let payload: Bytes = (0..size).map(|at: usize| ((at * 31) >> 3) as u8).collect();
        let sent = append(1, 2, number as u64, payload);
        one.tcp.send(ReplicaId(2), sent.clone());
        let got = two.recorder.wait_messages(number + 1);
        assert!(got[number] == sent, "message of {size} bytes differs");
    }
}

#[test]
fn oversized_message_is_dropped_and_reported() {
    let (one, two) = pair(Options {
        max_frame_bytes: 1000,
        ..Options::default()
    });
    one.tcp
        .send(ReplicaId(2), append(1, 2, 1, vec![0; 2000].into()));
    one.recorder.wait_rejection("exceeds the limit of 1000");
    one.tcp.send(ReplicaId(2), read(1, 2, 2));
    assert_eq!(two.recorder.wait_messages(1), [read(1, 2, 2)]);
}

#[test]
fn full_queue_drops_appends_and_reports_peer() {
    // A peer that completes the handshake and then stops reading, because its handler blocks.
    struct Stuck(std::sync::Mutex<()>);
    impl Handler for Stuck {
        fn deliver(&self, _: little_raft_core::Message) {
            drop(self.0.lock());
        }
        fn unreachable(&self, _: ReplicaId) {}
    }
    let (one, two) = (
        listen_with(Options {
            max_queue_bytes: 1 << 20,
            stall_timeout: Duration::from_secs(60),
            ..Options::default()
        }),
        listen(),
    );
    let (first, second) = (address(&one), address(&two));
    let stuck = Arc::new(Stuck(std::sync::Mutex::new(())));
    let held = stuck.0.lock().unwrap();
    let two = two
        .start(hello(2), peers([(1, &first)]), stuck.clone())
        .unwrap();
    let one = start(one, hello(1), peers([(2, &second)]));
    for number in 0..400 {
        one.tcp
            .send(ReplicaId(2), append(1, 2, number, vec![0; 100_000].into()));
    }
    one.recorder.wait("an unreachable report", |record| {
        record.unreachable.contains(&ReplicaId(2)).then_some(())
    });
    assert!(one.tcp.counts().dropped > 10);
    drop(held);
    two.stop();
}

#[test]
fn restarted_peer_is_redialed() {
    let (one, two) = pair(Options::default());
    one.tcp.send(ReplicaId(2), read(1, 2, 1));
    two.recorder.wait_messages(1);
    let (place, first) = (two.address.clone(), one.address.clone());
    two.tcp.stop();
    drop(two);
    one.recorder.wait("an unreachable report", |record| {
        record.unreachable.contains(&ReplicaId(2)).then_some(())
    });
    let again = Tcp::bind(&place, Options::default()).unwrap();
    let two = start(again, hello(2), peers([(1, &first)]));
    // The restarted peer dials this replica, which signals that it is reachable again.
    two.tcp.send(ReplicaId(1), read(2, 1, 2));
    one.recorder.wait_messages(1);
    until("the restarted peer gets a message", || {
        one.tcp.send(ReplicaId(2), read(1, 2, 3));
        two.recorder.with(|record| !record.messages.is_empty())
    });
}

/// A wrong address in a membership change must not cause quorum loss, because correcting the
/// address requires a quorum.
#[test]
fn wrong_address_falls_back_to_former_address() {
    let (one, two) = pair(Options::default());
    one.tcp.set_peer(ReplicaId(2), "127.0.0.1:1").unwrap();
    until("the peer is reached", || {
        one.tcp.send(ReplicaId(2), read(1, 2, 1));
        two.recorder.with(|record| !record.messages.is_empty())
    });
}

#[test]
fn moved_and_removed_peer_stays_reachable() {
    let (one, two) = pair(Options::default());
    one.tcp.send(ReplicaId(2), read(1, 2, 1));
    two.recorder.wait_messages(1);
    let elsewhere = listen();
    one.tcp
        .set_peer(ReplicaId(2), &address(&elsewhere))
        .unwrap();
    let moved = start(elsewhere, hello(2), peers([(1, &one.address)]));
    one.tcp.send(ReplicaId(2), read(1, 2, 2));
    assert_eq!(number(&moved.recorder.wait_messages(1)[0]), 2);
    one.tcp.remove_peer(ReplicaId(2));
    one.tcp.send(ReplicaId(2), read(1, 2, 3));
    assert_eq!(number(&moved.recorder.wait_messages(2)[1]), 3);
    drop((two, moved));
    until("the removed peer is dropped", || {
        !one.tcp.peers().contains(&ReplicaId(2))
    });
}

#[test]
fn port_in_use_is_reported() {
    let one = listen();
    let error = Tcp::bind(&address(&one), Options::default()).unwrap_err();
    assert!(matches!(error, BindError::InUse { .. }));
    assert!(
        error
            .to_string()
            .contains("the port is in use; stop the process"),
        "{error}"
    );
    let error = Tcp::bind("not an address", Options::default()).unwrap_err();
    assert!(matches!(error, BindError::Address { .. }));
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
    one.tcp.send(ReplicaId(2), read(1, 2, 1));
    one.tcp
        .send(ReplicaId(2), piece(1, 2, 1, vec![0; 1000].into()));
    two.recorder.wait_messages(2);
    // One connection stalls in its handshake, and one peer never responds.
    let _silent = std::net::TcpStream::connect(&two.address).unwrap();
    let deaf = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    two.tcp
        .set_peer(ReplicaId(3), &deaf.local_addr().unwrap().to_string())
        .unwrap();
    two.tcp.stop();
    // Every thread held a reference to the handler through the shared state.
    drop(two.tcp);
    assert_eq!(Arc::strong_count(&two.recorder), 1);
}

#[test]
fn p53_snapshot_does_not_delay_messages() {
    urgent_overtakes(|number, data| piece(1, 2, number, data));
}

#[test]
fn p53_entries_do_not_delay_messages() {
    urgent_overtakes(|number, data| append(1, 2, number, data));
}

fn urgent_overtakes(big: impl Fn(u64, Bytes) -> Message) {
    const URGENT: u64 = 1000;
    // Blocks the large messages until the urgent one arrives, so that they form a backlog even if
    // the receiver is faster than the sender.
    struct Gate(Arc<Recorder>);
    impl Handler for Gate {
        fn deliver(&self, message: Message) {
            if number(&message) != URGENT {
                self.0.wait("the urgent message", |record| {
                    (!record.messages.is_empty()).then_some(())
                });
            }
            self.0.deliver(message);
        }
        fn unreachable(&self, _: ReplicaId) {}
    }
    let options = Options {
        max_queue_bytes: 200 << 20,
        stall_timeout: Duration::from_secs(60),
        ..Options::default()
    };
    let (one, two) = (listen_with(options), listen());
    let (first, second) = (address(&one), address(&two));
    let recorder = Arc::new(Recorder::default());
    let gate = Arc::new(Gate(recorder.clone()));
    let _two = two.start(hello(2), peers([(1, &first)]), gate).unwrap();
    let one = start(one, hello(1), peers([(2, &second)]));
    let data = Bytes::from(vec![1; 1 << 20]);
    for number in 0..100 {
        one.tcp.send(ReplicaId(2), big(number, data.clone()));
    }
    one.tcp.send(ReplicaId(2), read(1, 2, URGENT));
    let all = recorder.wait_messages(101);
    assert_eq!(number(&all[0]), URGENT);
    assert!(all[1..].iter().map(number).eq(0..100));
}

/// A proxy to replica 2 that forwards data only when the test instructs it to.
struct Way {
    listener: TcpListener,
    to: String,
    /// Connections for non-urgent messages, which are never forwarded.
    silent: Vec<TcpStream>,
}

/// A connection whose greeting has been read but not forwarded.
struct Held {
    stream: TcpStream,
    greeting: [u8; 53],
}

impl Way {
    /// Returns replicas 1 and 2, and the proxy that is the only route from 1 to 2.
    fn between_two() -> (End, End, Self) {
        let options = Options {
            // The handshake timeout must not close connections in this test.
            handshake_timeout: Duration::from_secs(60),
            ..Options::default()
        };
        let (one, two) = (listen_with(options.clone()), listen_with(options));
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let there = listener.local_addr().unwrap().to_string();
        let way = Self {
            listener,
            to: address(&two),
            silent: Vec::new(),
        };
        let one = start(one, hello(1), peers([(2, &there)]));
        let two = start(two, hello(2), peers([(1, "127.0.0.1:1")]));
        (one, two, way)
    }

    /// Waits for the next connection for urgent messages.
    fn next(&mut self) -> Held {
        let mut next = None;
        until("the proxy is dialed", || {
            let Ok((mut stream, _)) = self.listener.accept() else {
                return false;
            };
            stream.set_nonblocking(false).unwrap();
            let mut greeting = [0; 53];
            stream.read_exact(&mut greeting).unwrap();
            const PURPOSE: usize = 48;
            match greeting[PURPOSE] {
                0 => next = Some(Held { stream, greeting }),
                _ => self.silent.push(stream),
            }
            next.is_some()
        });
        next.unwrap()
    }

    /// Forwards a greeting to replica 2 and waits for its welcome.
    fn greet(&self, held: &Held) -> (TcpStream, [u8; 45]) {
        let mut stream = TcpStream::connect(&self.to).unwrap();
        stream.write_all(&held.greeting).unwrap();
        let mut answer = [0; 45];
        stream.read_exact(&mut answer).unwrap();
        (stream, answer)
    }

    /// Completes the handshake and forwards all further data from the dialer.
    fn carry(&self, mut held: Held) {
        let (mut there, answer) = self.greet(&held);
        held.stream.write_all(&answer).unwrap();
        thread::spawn(move || copy(&mut held.stream, &mut there));
    }
}

/// Simulates a firewall that silently drops part of the handshake.
#[test]
fn stalled_handshake_is_retried_concurrently() {
    let (one, two, mut way) = Way::between_two();
    let _silent = way.next();
    let second = way.next();
    way.carry(second);
    one.tcp.send(ReplicaId(2), read(1, 2, 1));
    two.recorder.wait_messages(1);
}

/// On a slow link, a peer dials again before it receives an answer. The second greeting must not
/// close the connection in use.
#[test]
fn second_greeting_keeps_first_connection_open() {
    let (one, two, mut way) = Way::between_two();
    let (first, second) = (way.next(), way.next());
    way.carry(first);
    one.tcp.send(ReplicaId(2), read(1, 2, 1));
    two.recorder.wait_messages(1);
    let _late = way.greet(&second);
    one.tcp.send(ReplicaId(2), read(1, 2, 2));
    two.recorder.wait_messages(2);
    assert!(one.recorder.with(|record| record.unreachable.is_empty()));
}

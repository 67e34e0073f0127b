//! Loopback endpoints that record what they receive.
#![allow(dead_code, missing_docs)] // each test file uses only a subset

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use littleraft_core::message::{AppendEntries, Body, Content, InstallSnapshot, RequestHeader};
use littleraft_core::{
    ClusterTime, Codec, DecodeError, Entry, EntryKind, Index, LogId, MemberId, Message, ReadRound,
    RpcId, SnapshotMeta,
};
use littleraft_net::{Handler, Listener, Options, Rejection, Tcp};
use littleraft_test_support::Watchdog;
use parking_lot::{Condvar, Mutex};

pub const CLUSTER: u64 = 7;
/// The timeout for every expected event. It only detects hangs.
pub const TIMEOUT: Duration = Duration::from_secs(60);
/// A value for the timeouts that must not expire during a test.
pub const NEVER: Duration = Duration::from_secs(600);

#[derive(Default)]
pub struct Record {
    pub messages: Vec<Message>,
    /// The addresses that were reported as unreachable, with the errors.
    pub unreachable: Vec<(String, String)>,
    pub rejected: Vec<Rejection>,
    pub crashed: Vec<String>,
}

#[derive(Default)]
pub struct Recorder {
    record: Mutex<Record>,
    changed: Condvar,
}

impl Recorder {
    /// Waits until `find` returns a value.
    pub fn wait<T>(&self, what: &str, mut find: impl FnMut(&Record) -> Option<T>) -> T {
        let end = Instant::now() + TIMEOUT;
        let mut record = self.record.lock();
        loop {
            if let Some(found) = find(&record) {
                return found;
            }
            let remaining = end.saturating_duration_since(Instant::now());
            assert!(!remaining.is_zero(), "timed out waiting for {what}");
            self.changed.wait_for(&mut record, remaining);
        }
    }

    pub fn wait_messages(&self, count: usize) -> Vec<Message> {
        self.wait(&format!("{count} messages"), |record| {
            (record.messages.len() >= count).then(|| record.messages.clone())
        })
    }

    pub fn wait_rejection(&self, part: &str) -> Rejection {
        self.wait(part, |record| {
            let mut all = record.rejected.iter();
            all.find(|rejection| rejection.to_string().contains(part)).cloned()
        })
    }

    pub fn with<T>(&self, read: impl FnOnce(&mut Record) -> T) -> T {
        read(&mut self.record.lock())
    }

    fn update(&self, update: impl FnOnce(&mut Record)) {
        update(&mut self.record.lock());
        self.changed.notify_all();
    }
}

impl Handler for Recorder {
    fn deliver(&self, payload: Bytes) -> Result<(), DecodeError> {
        let message = Message::from_bytes(payload)?;
        self.update(|record| record.messages.push(message));
        Ok(())
    }
    fn unreachable(&self, address: &str, error: &io::Error) {
        self.update(|record| record.unreachable.push((address.into(), error.to_string())));
    }
    fn crashed(&self, address: &str) {
        self.update(|record| record.crashed.push(address.into()));
    }
    fn rejected(&self, rejection: Rejection) {
        self.update(|record| record.rejected.push(rejection));
    }
}

pub fn listen() -> Listener {
    listen_with(Options::default())
}

pub fn listen_with(options: Options) -> Listener {
    Tcp::bind("127.0.0.1:0", options).unwrap()
}

pub fn address(listener: &Listener) -> String {
    listener.local_addr().to_string()
}

pub struct Endpoint {
    pub tcp: Tcp,
    pub recorder: Arc<Recorder>,
    pub address: String,
    /// Declared last so that it is dropped last.
    _watchdog: Watchdog,
}

impl Endpoint {
    pub fn send(&self, address: &str, message: Message) {
        self.tcp.send(address, &message);
    }

    pub fn wait_unreachable(&self, part: &str, count: usize) {
        self.recorder.wait(part, |record| {
            let mut errors = record.unreachable.iter().filter(|(_, error)| error.contains(part));
            errors.nth(count - 1).map(drop)
        });
    }
}

pub fn start(listener: Listener) -> Endpoint {
    let recorder = Arc::new(Recorder::default());
    let address = address(&listener);
    let handler: Arc<dyn Handler> = recorder.clone();
    let tcp = listener.start(handler).unwrap();
    Endpoint { tcp, recorder, address, _watchdog: Watchdog::start() }
}

pub fn pair(options: Options) -> (Endpoint, Endpoint) {
    (start(listen_with(options.clone())), start(listen_with(options)))
}

pub fn message(from: u64, to: u64, body: Body) -> Message {
    Message {
        cluster: CLUSTER,
        from: MemberId::new(from, from * 100),
        to: MemberId::new(to, to * 100),
        process: 1,
        term: 1,
        body,
    }
}

pub fn read(from: u64, to: u64, number: u64) -> Message {
    message(from, to, Body::ReadIndex(ReadRound(number)))
}

pub fn append(from: u64, to: u64, number: u64, payload: Bytes) -> Message {
    let entry = Entry {
        position: LogId::new(1, 1),
        proposal: 0,
        kind: EntryKind::Command,
        time: 0,
        checksum: crc32c::crc32c(&payload),
        payload,
    };
    let append = AppendEntries {
        header: RequestHeader { rpc_id: RpcId(number), ..RequestHeader::default() },
        prev_log: LogId::default(),
        leader_commit: Index::ZERO,
        compact_to: Index::ZERO,
        time: ClusterTime::ZERO,
        acknowledged: None,
        entries: [entry].into(),
    };
    message(from, to, Body::AppendEntries(append))
}

pub fn chunk(from: u64, to: u64, offset: u64, data: Bytes) -> Message {
    let chunk = InstallSnapshot {
        rpc_id: 1,
        base: SnapshotMeta::default(),
        content: Content::Streamed(1),
        offset,
        data,
        done: false,
    };
    message(from, to, Body::InstallSnapshot(chunk.into()))
}

pub fn number(message: &Message) -> u64 {
    match &message.body {
        Body::ReadIndex(round) => round.0,
        Body::AppendEntries(append) => append.header.rpc_id.0,
        Body::InstallSnapshot(chunk) => chunk.offset,
        other => panic!("unexpected message: {other:?}"),
    }
}

//! Tests in which a leader sends a snapshot at 9@1, in six chunks of four bytes, to one follower.

use std::sync::mpsc::{Receiver, TryRecvError, channel};

use bytes::Bytes;
use littleraft_core::message::SnapshotOutcome::{Received, Rejected, Stored};
use littleraft_core::{ReplicaId, SnapshotMeta};

use super::*;
use crate::snapshots::source::{SnapshotLabel, Source};
use crate::snapshots::stream::FullSnapshot;

const FOLLOWER: MemberId = MemberId {
    replica: ReplicaId(2),
    directory_id: 2,
};
const SECOND: u64 = 1_000_000_000;
const ELECTION: u64 = SECOND;
const STATE: &[u8] = &[7; 24];

struct Leader {
    sender: SnapshotSender,
    now: u64,
    /// The minimum snapshot index that the follower needs.
    needs: Option<u64>,
    /// The offsets of the chunks that the sender has requested.
    wanted: Option<Receiver<u64>>,
    /// The number of chunks read.
    reads: usize,
    /// The number of the last message sent.
    number: u64,
}

impl Leader {
    fn new(bytes_per_second: Option<u64>) -> Self {
        Self {
            sender: SnapshotSender::new(100, bytes_per_second),
            now: 0,
            needs: Some(9),
            wanted: None,
            reads: 0,
            number: 0,
        }
    }

    /// Returns a leader that has found the snapshot and probed the follower.
    fn sending() -> Self {
        let mut leader = Self::new(None);
        assert_eq!(leader.run(), "find 9");
        leader.find(9);
        assert_eq!(leader.run(), "probe");
        leader
    }

    /// Runs the sender, reads any requested chunk, and returns a description of the outputs.
    fn run(&mut self) -> String {
        let mut words = self.run_once();
        while let Some(Ok(offset)) = self.wanted.as_ref().map(Receiver::try_recv) {
            self.reads += 1;
            let (begin, end) = (offset as usize, STATE.len().min(offset as usize + 4));
            let data = Bytes::from_static(&STATE[begin..end]);
            let chunk = label(9).chunk(offset, data, end == STATE.len());
            self.read(SnapshotRead::Chunk(chunk.into()));
            words.extend(self.run_once());
        }
        words.join(", ")
    }

    fn run_once(&mut self) -> Vec<String> {
        let follower = Follower {
            id: FOLLOWER,
            process: None,
            match_index: 0,
            progress_at: 0,
            needs_snapshot: self.needs,
            snapshot_bytes: 0,
            is_stalled: false,
            transfer_until: 0,
            election_timeout: std::time::Duration::from_nanos(ELECTION),
        };
        let all = self.sender.run(self.now, ELECTION, [follower].into_iter());

        let words = all.iter().map(|sending| match sending {
            SenderAction::Find(wanted) => match wanted.except {
                None => format!("find {}", wanted.index_min),
                Some(position) => format!("find {} except {position}", wanted.index_min),
            },
            SenderAction::Send(_, chunk) => {
                self.number = chunk.number;
                if chunk.data.is_empty() && !chunk.done {
                    "probe".into()
                } else {
                    format!("chunk at {}", chunk.offset)
                }
            }
        });
        words.collect()
    }

    fn run_after(&mut self, time: u64) -> String {
        self.now += time;
        self.run()
    }

    fn find(&mut self, index: u64) {
        let (offsets, wanted) = channel();
        self.wanted = Some(wanted);
        let label = label(index);
        self.read(SnapshotRead::Found(ChunkReader { label, offsets }));
    }

    fn read(&mut self, reading: SnapshotRead) {
        let (now, sender) = (self.now, &mut self.sender);
        sender.handle_snapshot_read(now, ELECTION, FOLLOWER, reading);
    }

    /// Delivers the follower's reply to the last message.
    fn reply(&mut self, outcome: SnapshotOutcome) -> String {
        self.reply_to(self.number, outcome)
    }

    fn reply_to(&mut self, number: u64, outcome: SnapshotOutcome) -> String {
        let reply = InstallSnapshotReply { number, outcome };
        let (now, sender) = (self.now, &mut self.sender);
        sender.handle_reply(now, ELECTION, FOLLOWER, reply);
        self.run()
    }
}

fn label(index: u64) -> SnapshotLabel {
    let base = SnapshotMeta {
        position: LogId::new(index, 1),
        ..SnapshotMeta::default()
    };
    let (sessions, view) = (Bytes::new(), Vec::new());
    Source::made(base, 1, FullSnapshot { sessions, view })
        .label()
        .clone()
}

#[test]
fn p45_duplicate_replies_are_ignored() {
    let mut leader = Leader::sending();
    let query = leader.number;
    assert_eq!(leader.reply(Stored(0)), "chunk at 0");
    assert_eq!(
        leader.reply_to(query, Stored(0)),
        "",
        "a duplicate reply should be ignored"
    );
    let first = leader.number;
    assert_eq!(leader.reply(Stored(4)), "chunk at 4");
    assert_eq!(leader.reply_to(first, Stored(4)), "");
    assert_eq!(leader.reply(Received), "");
    assert_eq!(leader.reply(Received), "");
    assert_eq!(leader.reads, 2);
}

#[test]
fn p45_late_reply_of_an_earlier_snapshot() {
    let mut leader = Leader::sending();
    let earlier = leader.number;
    leader.reply(Received);
    leader.needs = Some(20);
    assert_eq!(leader.run_after(ELECTION), "find 20");
    leader.find(20);
    assert_eq!(leader.run(), "probe");
    assert_eq!(leader.reply_to(earlier, Received), "");
    assert_eq!(
        leader.run_after(ELECTION),
        "probe",
        "the transfer should continue"
    );
}

#[test]
fn p45_lost_chunk_is_resent() {
    let mut leader = Leader::sending();
    assert_eq!(leader.reply(Stored(0)), "chunk at 0");
    assert_eq!(leader.run_after(ELECTION - 1), "");
    assert_eq!(leader.run_after(1), "probe");
    assert_eq!(leader.reply(Stored(0)), "chunk at 0");
    assert_eq!(leader.reads, 1, "a view cannot be read backwards");
}

/// On a slow link, resending a chunk would further delay the next chunk.
#[test]
fn p53_slow_link_gets_each_chunk_once() {
    let mut leader = Leader::sending();
    assert_eq!(leader.reply(Stored(0)), "chunk at 0");
    for _ in 0..20 {
        assert_eq!(leader.run_after(ELECTION), "probe");
    }
    let first = leader.number;
    assert_eq!(leader.reply(Stored(4)), "chunk at 4");
    for _ in 0..20 {
        assert_eq!(
            leader.reply_to(first, Stored(4)),
            "",
            "replies to old probes should be ignored"
        );
    }
}

#[test]
fn p45_snapshot_continues_an_interrupted_one() {
    let mut leader = Leader::sending();
    assert_eq!(leader.reply(Stored(4)), "chunk at 4");
}

#[test]
fn p45_receiver_loses_its_chunks() {
    let mut leader = Leader::sending();
    assert_eq!(leader.reply(Stored(4)), "chunk at 4");
    assert_eq!(leader.reply(Stored(0)), "chunk at 0");
    assert_eq!(leader.reply(Stored(4)), "chunk at 4");
}

/// When the follower restarts during a transfer, the leader first probes the follower's log again.
#[test]
fn p45_receiver_restarts_in_the_middle() {
    let mut leader = Leader::sending();
    assert_eq!(leader.reply(Stored(0)), "chunk at 0");
    leader.needs = None;
    assert_eq!(leader.run_after(5 * ELECTION), "");
    leader.needs = Some(9);
    assert_eq!(leader.run(), "probe", "the same snapshot should be resumed");
    assert_eq!(leader.reply(Stored(4)), "chunk at 4");
}

/// Keeping a view open is expensive for the state machine.
#[test]
fn p45_snapshot_without_replies_is_given_up() {
    let mut leader = Leader::sending();
    // The leader omits followers that are unreachable.
    leader.needs = None;
    assert_eq!(leader.run_after(KEPT - 1), "");
    let is_over = |leader: &Leader| {
        let wanted = leader
            .wanted
            .as_ref()
            .expect("snapshot should have been found");
        wanted.try_recv() == Err(TryRecvError::Disconnected)
    };
    assert!(!is_over(&leader));
    assert_eq!(leader.sender.deadline(), Some(leader.now + 1));
    assert_eq!(leader.run_after(1), "");
    assert!(is_over(&leader));
    leader.needs = Some(9);
    assert_eq!(leader.run(), "find 9");
}

#[test]
fn p45_rejected_snapshot_is_retried_after_backoff() {
    let mut leader = Leader::sending();
    assert_eq!(leader.reply(Rejected), "");
    assert_eq!(leader.run_after(10 * ELECTION - 1), "");
    assert_eq!(leader.run_after(1), "find 9 except 9@1");
}

#[test]
fn p45_rejected_snapshot_is_not_resent() {
    let next_after = |end| {
        let mut leader = Leader::sending();
        leader.reply(end);
        leader.run_after(10 * ELECTION)
    };
    assert_eq!(next_after(Rejected), "find 9 except 9@1");
    assert_eq!(next_after(Received), "find 9");
}

#[test]
fn unreadable_snapshot_is_retried_after_backoff() {
    let mut leader = Leader::sending();
    leader.read(SnapshotRead::Failed);
    assert_eq!(leader.run_after(ELECTION - 1), "");
    assert_eq!(leader.run_after(1), "find 9 except 9@1");
    leader.read(SnapshotRead::Failed);
    assert_eq!(leader.run_after(2 * ELECTION - 1), "");
    assert_eq!(leader.run_after(1), "find 9");
}

/// If the follower installed an outdated snapshot, it would immediately need another snapshot.
#[test]
fn transfer_of_outdated_snapshot_is_abandoned() {
    let mut leader = Leader::sending();
    leader.needs = Some(10);
    assert_eq!(leader.reply(Stored(0)), "find 10");
}

#[test]
fn chunks_respect_the_rate_limit() {
    let mut leader = Leader::new(Some(2));
    leader.run();
    leader.find(9);
    leader.run();
    assert_eq!(leader.reply(Stored(0)), "chunk at 0");
    assert_eq!(leader.reply(Stored(4)), "", "four bytes take two seconds");
    assert_eq!(leader.sender.deadline(), Some(2 * SECOND));
    assert_eq!(leader.run_after(2 * SECOND), "chunk at 4");
}

/// Returns a leader with two chunks in flight on a link with a round trip of 100 ms.
fn on_a_long_link() -> Leader {
    let mut leader = Leader::sending();
    leader.now += SECOND / 10;
    assert_eq!(leader.reply(Stored(0)), "chunk at 0");
    leader.now += SECOND / 10;
    assert_eq!(leader.reply(Stored(4)), "chunk at 4, chunk at 8");
    leader.now += SECOND / 10;
    leader
}

#[test]
fn window_grows_on_a_long_link() {
    assert_eq!(
        on_a_long_link().reply(Stored(12)),
        "chunk at 12, chunk at 16, chunk at 20"
    );
}

#[test]
fn window_shrinks_when_a_queue_builds() {
    let mut leader = on_a_long_link();
    leader.now += SECOND / 10;
    assert_eq!(leader.reply(Stored(12)), "chunk at 12");
}

#[test]
fn chunks_after_a_lost_one_are_resent_from_memory() {
    let mut leader = on_a_long_link();
    assert_eq!(leader.reply(Stored(4)), "chunk at 4");
    assert_eq!(leader.reply(Stored(8)), "chunk at 8");
    assert_eq!(leader.reads, 3);
}

#[test]
fn lost_empty_last_chunk_is_resent() {
    let mut leader = Leader::sending();
    assert_eq!(leader.reply(Stored(24)), "chunk at 24");
    assert_eq!(leader.run_after(ELECTION), "probe");
    assert_eq!(leader.reply(Stored(24)), "chunk at 24");
}

//! A leader sends a snapshot of 9@1, which has two pieces of four bytes, to one follower.

use std::sync::mpsc::{Receiver, TryRecvError, channel};

use little_raft_core::Base;
use little_raft_core::message::SnapshotOutcome::{Received, Refused, Stored};

use super::*;
use crate::snapshots::pieces::FullSnapshot;
use crate::snapshots::source::{Label, Source};

const FOLLOWER: ReplicaId = ReplicaId(2);
const SECOND: u64 = 1_000_000_000;
const ELECTION: u64 = SECOND;
const STATE: &[u8] = b"thestate";

struct Leader {
    sender: SnapshotSender,
    now: u64,
    /// The least index of a snapshot that serves the follower.
    needs: Option<u64>,
    /// The pieces that the sender wants to be read.
    wanted: Option<Receiver<u64>>,
    /// How often a piece was read.
    reads: usize,
    /// The newest number that was sent.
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

    /// The leader has found the snapshot, and has asked the follower about it.
    fn sending() -> Self {
        let mut leader = Self::new(None);
        assert_eq!(leader.run(), "find 9");
        leader.find(9);
        assert_eq!(leader.run(), "how much?");
        leader
    }

    /// Does what is due, reads the pieces that are wanted, and returns what is sent.
    fn run(&mut self) -> String {
        let follower = Follower {
            id: FOLLOWER,
            match_index: 0,
            progress_at: 0,
            needs_snapshot: self.needs,
        };
        let all = self.sender.run(self.now, ELECTION, [follower].into_iter());
        let wanted = self.wanted.as_ref().and_then(|offsets| offsets.try_recv().ok());
        if let Some(offset) = wanted {
            self.reads += 1;
            let (begin, end) = (offset as usize, offset as usize + 4);
            let data = Bytes::from_static(&STATE[begin..end]);
            let piece = label(9).piece(offset, data, end == STATE.len());
            self.read(Reading::Piece(piece.into()));
            return self.run();
        }
        let words = all.iter().map(|sending| match sending {
            Sending::Find(wanted) => match wanted.except {
                None => format!("find {}", wanted.index_min),
                Some(position) => format!("find {} except {position}", wanted.index_min),
            },
            Sending::Send(_, piece) => {
                self.number = piece.number;
                match piece.data.is_empty() {
                    true => "how much?".into(),
                    false => format!("piece at {}", piece.offset),
                }
            }
        });
        words.collect::<Vec<_>>().join(", ")
    }

    fn run_after(&mut self, time: u64) -> String {
        self.now += time;
        self.run()
    }

    fn find(&mut self, index: u64) {
        let (offsets, wanted) = channel();
        self.wanted = Some(wanted);
        let label = label(index);
        self.read(Reading::Found(PieceReader { label, offsets }));
    }

    fn read(&mut self, reading: Reading) {
        let (now, sender) = (self.now, &mut self.sender);
        sender.handle_reading(now, ELECTION, FOLLOWER, reading);
    }

    /// The follower replies to the newest message.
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

fn label(index: u64) -> Label {
    let base = Base {
        position: Position::new(index, 1),
        ..Base::default()
    };
    let (sessions, view) = (Bytes::new(), Vec::new());
    Source::made(base, 1, FullSnapshot { sessions, view })
        .label()
        .clone()
}

#[test]
fn p45_doubled_pieces() {
    let mut leader = Leader::sending();
    let question = leader.number;
    assert_eq!(leader.reply(Stored(0)), "piece at 0");
    assert_eq!(leader.reply_to(question, Stored(0)), "", "a second reply");
    let first = leader.number;
    assert_eq!(leader.reply(Stored(4)), "piece at 4");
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
    assert_eq!(leader.run(), "how much?");
    assert_eq!(leader.reply_to(earlier, Received), "");
    assert_eq!(leader.run_after(ELECTION), "how much?", "it is still sent");
}

#[test]
fn p45_lost_piece_is_sent_again() {
    let mut leader = Leader::sending();
    assert_eq!(leader.reply(Stored(0)), "piece at 0");
    assert_eq!(leader.run_after(ELECTION - 1), "");
    assert_eq!(leader.run_after(1), "how much?");
    assert_eq!(leader.reply(Stored(0)), "piece at 0");
    assert_eq!(leader.reads, 1, "a view can't be read backwards");
}

/// A copy of a piece would delay the next one even more.
#[test]
fn p53_slow_link_gets_each_piece_once() {
    let mut leader = Leader::sending();
    assert_eq!(leader.reply(Stored(0)), "piece at 0");
    for _ in 0..20 {
        assert_eq!(leader.run_after(ELECTION), "how much?");
    }
    let first = leader.number;
    assert_eq!(leader.reply(Stored(4)), "piece at 4");
    for _ in 0..20 {
        assert_eq!(leader.reply_to(first, Stored(4)), "", "to a question");
    }
}

#[test]
fn p45_snapshot_continues_an_interrupted_one() {
    let mut leader = Leader::sending();
    assert_eq!(leader.reply(Stored(4)), "piece at 4");
}

#[test]
fn p45_receiver_has_lost_its_pieces() {
    let mut leader = Leader::sending();
    assert_eq!(leader.reply(Stored(4)), "piece at 4");
    assert_eq!(leader.reply(Stored(0)), "piece at 0");
    assert_eq!(leader.reply(Stored(4)), "piece at 4");
}

/// The leader first probes its log again.
#[test]
fn p45_receiver_restarts_in_the_middle() {
    let mut leader = Leader::sending();
    assert_eq!(leader.reply(Stored(0)), "piece at 0");
    leader.needs = None;
    assert_eq!(leader.run_after(5 * ELECTION), "");
    leader.needs = Some(9);
    assert_eq!(leader.run(), "how much?", "of the same snapshot");
    assert_eq!(leader.reply(Stored(4)), "piece at 4");
}

/// A view costs its state machine something.
#[test]
fn p45_snapshot_without_replies_is_given_up() {
    let mut leader = Leader::sending();
    // A leader leaves out those without contact.
    leader.needs = None;
    assert_eq!(leader.run_after(KEPT - 1), "");
    let is_over = |leader: &Leader| {
        let wanted = leader.wanted.as_ref().expect("it was found");
        wanted.try_recv() == Err(TryRecvError::Disconnected)
    };
    assert!(!is_over(&leader));
    assert_eq!(leader.sender.deadline(), leader.now + 1);
    assert_eq!(leader.run_after(1), "");
    assert!(is_over(&leader));
    leader.needs = Some(9);
    assert_eq!(leader.run(), "find 9");
}

#[test]
fn p45_refused_pieces_are_not_sent_at_once() {
    let mut leader = Leader::sending();
    assert_eq!(leader.reply(Refused), "");
    assert_eq!(leader.run_after(10 * ELECTION - 1), "");
    assert_eq!(leader.run_after(1), "find 9 except 9@1");
}

#[test]
fn p45_what_was_refused_is_not_sent_again() {
    let next_after = |end| {
        let mut leader = Leader::sending();
        leader.reply(end);
        leader.run_after(10 * ELECTION)
    };
    assert_eq!(next_after(Refused), "find 9 except 9@1");
    assert_eq!(next_after(Received), "find 9");
}

#[test]
fn a_snapshot_that_cannot_be_read_is_not_started_again_at_once() {
    let mut leader = Leader::sending();
    leader.read(Reading::Failed);
    assert_eq!(leader.run_after(ELECTION - 1), "");
    assert_eq!(leader.run_after(1), "find 9 except 9@1");
    leader.read(Reading::Failed);
    assert_eq!(leader.run_after(ELECTION - 1), "");
    assert_eq!(leader.run_after(1), "find 9");
}

/// After it the follower would need another one.
#[test]
fn a_snapshot_from_before_the_log_is_not_sent_on() {
    let mut leader = Leader::sending();
    leader.needs = Some(10);
    assert_eq!(leader.reply(Stored(0)), "find 10");
}

#[test]
fn pieces_leave_at_the_stated_rate() {
    let mut leader = Leader::new(Some(2));
    leader.run();
    leader.find(9);
    leader.run();
    assert_eq!(leader.reply(Stored(0)), "piece at 0");
    assert_eq!(leader.reply(Stored(4)), "", "four bytes take two seconds");
    assert_eq!(leader.sender.deadline(), 2 * SECOND);
    assert_eq!(leader.run_after(2 * SECOND), "piece at 4");
}

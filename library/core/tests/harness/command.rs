//! The commands of a script. Replicas are named by their ids; `..` stands for a number.
//!
//! ```text
//! group 1 2 3 [leader=1] [term=2] [log=1@1,2@2] [committed=2] [window=..] [window_bytes=..] [message=..] [cache=..]
//!             [uncommitted=..] [apply=..] [lease=10s] [restarted=yes] [unbound=yes] [witnesses=3,5]
//!             [asks=10s]       how long initial members without data ask whether the group exists; without it they don't
//!                              starts replicas with these logs; the leader's first entry is the last of the log
//! state 2 [term=..] [log=..] [committed=..] [vote=..]    replica 2 starts with this state instead
//! elect 1 [by 2 3]             1 is elected; only these voters get its messages
//!
//! propose 1 "x" [bytes=300] [after=w] [prefix=7]     only behind the proposal "w"; with this prefix in its number
//! change 1 add:4 remove:2 voter:4 learner:2 spare:4 witness:4 address:2:x priority:2:5 timing:10ms:100ms renew:2:5@1 [expecting=2]
//! ask 1 "x"                    asks the leader; `answer 1` lets its state machine answer the first question
//! read 1 r                     transfer 1 [to 2]           compact 1 5                 unreachable 1 2
//! accepting 1 no               timing 1 10ms 100ms
//! join 4 [witness=yes] [initial_members=1,2,3] [renews=yes]
//!                              starts a new replica without a log, and without members unless they are given;
//!                              `join 4 as 107` sets its data directory
//! lost 5 except 3              only 3 keeps the committed entries from 5 on
//!
//! deliver 1->2 [first|last|urgent] [term=..] [boot=..] ...      delivers all waiting messages, or one; can change them
//! deliver 1->2 3 [kept]        delivers the third waiting message; `kept`: a copy of it stays
//! drop 1->2 [first|last]       duplicate 1->2              reverse 1->2
//! keep 1->2 as late            keeps copies of the waiting messages; `replay late` delivers them
//! cut 1->2 | cut 1             loses all messages there from now on, and the waiting ones; `heal` ends all cuts
//! cut 1->2 bulk                loses only messages with entries
//!
//! flushed 1 [first]            all writes of 1 are durable, or the first one
//! hang 1 | unhang 1            the disk of 1 hangs, or works again
//! reading 1 fails              1 can't read its log from storage
//! slow 2                       the state machine of 2 reports only after `applied 2 first|last`
//! hold 1                       the outputs after the next input of 1 are taken with those of a later input, or by `drain 1`
//! crash 1 | restart 1          1 loses all that is not flushed
//! restart 1 start=3/7          its 3rd start, with the random number 7; the starts of a copy repeat only the first number
//!
//! advance 1 400ms              the clock of 1 advances, and 1 wakes at its deadlines; `advance all` is for all replicas
//! due 1                        the clock of 1 advances to its deadline, and 1 wakes
//! pause 1 400ms                the clock of 1 advances, and 1 does not wake; `wake 1` wakes it
//! run 2s                       time passes while network and disks work; the transcript has only decisions
//! settle                       network and disks work until nothing is left to do
//! status                       shows all replicas
//! quietly <command>            leaves the command's effects out of the transcript
//! ```

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use little_raft_core::message::Class;
use little_raft_core::{Change, Input, Message, Position, Proposal, ReplicaId, State, Timing};

use super::parse::{Words, altered, change, number, start, time};
use super::words;
use super::world::{Voice, World};

impl World {
    pub fn obey(&mut self, line: &str) {
        let words = Words::of(line);
        let id = |place| words.id(place);
        match words.word(0) {
            "group" => self.group(&words),
            "state" => self.set_state(&words),
            "elect" => self.elect_by(&words),
            "propose" => self.propose(&words, line),
            "read" => {
                let ticket = self.ticket(words.word(2));
                self.step(id(1), Input::Read(ticket));
            }
            "ask" => {
                let text = line.split('"').nth(1).expect("a question in quotes");
                let ticket = self.ticket(&format!("{text:?}"));
                let question = Bytes::copy_from_slice(text.as_bytes());
                self.step(id(1), Input::Ask(ticket, question));
            }
            "answer" => {
                let question = self.machine(id(1)).asked.pop_front();
                let question = question.expect("something was asked");
                let answer = question.question.to_ascii_uppercase().into();
                self.step(id(1), Input::Answer(question, answer));
            }
            "transfer" => {
                let to = words.words.get(3).map(|id| ReplicaId(number(id)));
                self.step(id(1), Input::TransferLeadership(to));
            }
            "change" => self.change(&words),
            "join" => self.join(&words),
            "lost" => {
                self.committed.retain(|index, _| *index < id(1));
                self.keeps_lost_entries = Some(id(3));
            }
            "compact" => self.step(id(1), Input::Compact(id(2))),
            "unreachable" => self.step(id(1), Input::Unreachable(ReplicaId(id(2)))),
            "accepting" => self.step(id(1), Input::HasDiskSpace(words.word(2) == "yes")),
            "timing" => {
                let (heartbeat, election) = (time(words.word(2)), time(words.word(3)));
                let timing = Timing {
                    heartbeat,
                    election,
                };
                self.step(id(1), Input::SetTiming(timing));
            }
            "reading" => self.machine(id(1)).is_log_unreadable = words.word(2) == "fails",
            "slow" => self.machine(id(1)).is_slow = true,
            "applied" => {
                let unreported = &mut self.machine(id(1)).unreported;
                let index = match words.word(2) {
                    "first" => unreported.pop_front(),
                    _ => unreported.pop_back(),
                };
                let index = index.expect("something was applied");
                self.step(id(1), Input::Applied(index));
            }
            "deliver" => {
                for message in self.take(&words) {
                    self.deliver(words.link().1, altered(message, &words));
                }
            }
            "drop" => drop(self.take(&words)),
            "duplicate" => {
                let waiting = self.links.entry(words.link()).or_default();
                waiting.extend(waiting.clone());
            }
            "reverse" => {
                let waiting = self.links.entry(words.link()).or_default();
                waiting.make_contiguous().reverse();
            }
            "keep" => {
                let kept = self.links.entry(words.link()).or_default().clone();
                let name = words.word(3).to_owned();
                self.kept.entry(name).or_default().extend(kept);
            }
            "replay" => {
                for message in self.kept[words.word(1)].clone() {
                    self.deliver(message.to.0, altered(message, &words));
                }
            }
            "flushed" => {
                let is_one = words.words.get(2) == Some(&"first");
                let count = if is_one { 1 } else { usize::MAX };
                self.machine(id(1)).flush(count);
                self.drain(id(1));
            }
            "hold" => self.machine(id(1)).is_held = true,
            "drain" => {
                self.machine(id(1)).is_held = false;
                self.drain(id(1));
            }
            "hang" => self.machine(id(1)).is_disk_hung = true,
            "unhang" => self.machine(id(1)).is_disk_hung = false,
            "cut" => self.cut(&words),
            "heal" => {
                self.cut.clear();
                self.cut_bulk.clear();
            }
            "advance" => self.advance(&words),
            "due" => {
                let machine = self.machine(id(1));
                machine.clock = machine.clock.max(machine.raft().deadline());
                self.step(id(1), Input::Wake);
            }
            "pause" => self.machine(id(1)).clock += time(words.word(2)).as_nanos() as u64,
            "wake" => self.step(id(1), Input::Wake),
            "run" => self.run(time(words.word(1))),
            "settle" => self.in_voice(Voice::Decisions, Self::settle),
            "crash" => {
                self.machine(id(1)).crash();
                self.film_deed(id(1), "crashes", "崩溃");
            }
            "restart" => {
                let machine = self.machine(id(1));
                let start = words.option("start").map(start);
                machine.config.boot = start.unwrap_or(machine.config.boot + 1);
                machine.start();
                self.quietly(|world| world.drain(id(1)));
                self.film_deed(id(1), "starts again", "重新启动");
            }
            "status" => self.status(),
            "quietly" => {
                let rest = line.strip_prefix("quietly ").expect("a command after it");
                self.quietly(|world| world.obey(rest));
            }
            other => panic!("unknown command {other:?}"),
        }
    }

    /// Meanwhile there is neither a transcript nor a film.
    fn quietly(&mut self, act: impl FnOnce(&mut Self)) {
        let film = self.film.take();
        self.in_voice(Voice::Nothing, act);
        self.film = film;
    }

    pub(super) fn in_voice(&mut self, voice: Voice, act: impl FnOnce(&mut Self)) {
        let before = self.voice;
        if before == Voice::All {
            self.voice = voice;
        }
        act(self);
        self.voice = before;
    }

    fn ticket(&mut self, what: &str) -> u64 {
        self.tickets.push(what.to_owned());
        self.tickets.len() as u64 - 1
    }

    fn elect_by(&mut self, words: &Words<'_>) {
        let id = words.id(1);
        let voters: Vec<u64> = match words.words.get(3..) {
            Some(voters) if !voters.is_empty() => voters.iter().map(|id| number(id)).collect(),
            _ => self.machines.keys().copied().collect(),
        };
        self.in_voice(Voice::Answers, |world| world.elect(id, &voters));
        let term = self.machine(id).raft().term();
        self.say(format!("{id} becomes leader, term {term}"));
    }

    fn propose(&mut self, words: &Words<'_>, line: &str) {
        let text = line.split('"').nth(1).expect("a command in quotes");
        let ticket = self.ticket(&format!("{text:?}"));
        let length = words.number("bytes").unwrap_or_default() as usize;
        let payload = Bytes::from(format!("{text:.<length$}"));
        let ticket_of = |text| {
            self.tickets
                .iter()
                .position(|ticket| *ticket == format!("{text:?}"))
        };
        let after = words.option("after").and_then(ticket_of);
        let proposal = Proposal {
            after: after.map_or(0, |ticket| self.number(words, ticket as u64)),
            ..Proposal::command(0, payload)
        };
        let number = self.number(words, ticket);
        self.step(words.id(1), Input::Propose { number, proposal });
    }

    /// Returns the number of a proposal. Each replica has a prefix of its own for each of its starts.
    fn number(&self, words: &Words<'_>, ticket: u64) -> u64 {
        let own = self.machines[&words.id(1)].prefix();
        (words.number("prefix").unwrap_or(own) << 32) + ticket + 1
    }

    fn change(&mut self, words: &Words<'_>) {
        let changes: Vec<Change> = words.words[2..].iter().map(|word| change(word)).collect();
        let ticket = self.ticket(&words.words[2..].join(" "));
        let proposal = Proposal {
            members_version: words.number("expecting"),
            ..Proposal::changes(&changes)
        };
        let number = self.number(words, ticket);
        self.step(words.id(1), Input::Propose { number, proposal });
    }

    fn take(&mut self, words: &Words<'_>) -> Vec<Message> {
        let waiting = self.links.entry(words.link()).or_default();
        match words.words.get(2) {
            Some(&"first") => waiting.pop_front().into_iter().collect(),
            Some(&"last") => waiting.pop_back().into_iter().collect(),
            Some(&"urgent") => {
                let all = std::mem::take(waiting).into_iter();
                let (urgent, others): (VecDeque<_>, _) =
                    all.partition(|message| message.class() == Class::Urgent);
                *waiting = others;
                urgent.into()
            }
            Some(nth) => {
                let place = number(nth) as usize - 1;
                if words.words.get(3) == Some(&"kept") {
                    return vec![waiting[place].clone()];
                }
                vec![waiting.remove(place).expect("so many wait there")]
            }
            None => std::mem::take(waiting).into(),
        }
    }

    fn cut(&mut self, words: &Words<'_>) {
        if words.words.get(2) == Some(&"bulk") {
            self.cut_bulk.insert(words.link());
            return;
        }
        let links: Vec<(u64, u64)> = if words.word(1).contains("->") {
            vec![words.link()]
        } else {
            let id = words.id(1);
            let others = self.machines.keys().filter(|other| **other != id);
            others
                .flat_map(|&other| [(id, other), (other, id)])
                .collect()
        };
        for link in links {
            self.cut.insert(link);
            self.links.remove(&link);
        }
    }

    fn advance(&mut self, words: &Words<'_>) {
        let by = time(words.word(2)).as_nanos() as u64;
        let ids: Vec<u64> = match words.word(1) {
            "all" => self.machines.keys().copied().collect(),
            id => vec![number(id)],
        };
        self.pass(by, &ids, |_| {});
    }

    fn run(&mut self, time: Duration) {
        let ids: Vec<u64> = self.machines.keys().copied().collect();
        self.in_voice(Voice::Decisions, |world| {
            world.settle();
            world.pass(time.as_nanos() as u64, &ids, Self::settle);
        });
    }

    /// Advances these clocks together. Replicas wake at their deadlines.
    fn pass(&mut self, by: u64, ids: &[u64], after: impl Fn(&mut Self)) {
        let mut left = by;
        loop {
            let until = |id: &u64| {
                let machine = &self.machines[id];
                let deadline = machine.raft.as_ref().map_or(u64::MAX, |r| r.deadline());
                deadline.saturating_sub(machine.clock)
            };
            let next = ids.iter().map(|id| (until(id), *id)).min();
            let (wait, first) = next.expect("somebody");
            let passed = wait.min(left);
            ids.iter().for_each(|&id| self.machine(id).clock += passed);
            if wait > left {
                return;
            }
            left -= passed;
            self.step(first, Input::Wake);
            after(self);
        }
    }

    fn status(&mut self) {
        let ids: Vec<u64> = self.machines.keys().copied().collect();
        for id in ids {
            let Some(raft) = &self.machine(id).raft else {
                self.say(format!("{id} crashed"));
                continue;
            };
            let part = match (raft.state(), raft.leader()) {
                (State::Leader, _) => "leader".to_owned(),
                (State::Follower, Some(leader)) => format!("follows {leader}"),
                (State::Follower, None) => "follows nobody".to_owned(),
                (State::PreCandidate, _) => "pre-candidate".to_owned(),
                (State::Candidate, _) => "candidate".to_owned(),
            };
            let first = raft.base().index.max(1);
            let log = (first..=raft.last().index)
                .filter_map(|index| raft.term_at(index).map(|term| Position::new(index, term)));
            let log = words::positions(log);
            let (term, committed, durable) = (raft.term(), raft.committed(), raft.durable());
            let line = format!(
                "{id} {part}, term {term}, log {log}, durable {durable}, committed {committed}"
            );
            self.say(line);
        }
    }
}

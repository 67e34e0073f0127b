//! The commands of the scenario language. Replicas are referred to by id, and `..` stands for a
//! number.
//!
//! ```text
//! Setup
//! cluster 1 2 3 [leader=1] [term=2] [log=1@1,2@2] [committed=2] [window=..] [window_bytes=..]
//!     [message=..] [cache=..] [uncommitted=..] [apply=..] [lease=10s] [restarted=yes]
//!     [witnesses=3,5] [new=yes] [imported=5@1] [sync=auto] [first_election=40ms] [spare=no]
//!                            starts a cluster; with `leader`, the log's last entry is the
//!                            leader's no-op; a `new` cluster has never had a leader, and its first
//!                            member may have `imported` a state; with `sync=auto`, the writes
//!                            to disks that are not stalled complete after each command
//! state 2 [term=..] [log=..] [committed=..] [vote=..]
//!                            restarts 2 with this state
//! elect 1 [by 2 3]           elects 1, delivering its vote requests only to these voters
//! join 4 [as 107] [witness=yes]
//!                            starts an empty replica, which is accepted as soon as it can reach a
//!                            member whose committed membership lists it; `as` sets its data
//!                            directory id (default: 100 plus the replica id)
//! lost 5 except 3            declares that only 3 still has the committed entries from 5 on
//!
//! Requests
//! propose 1 "x" [bytes=300] [after=w] [prefix=7]
//!                            proposes "x", optionally ordered after the proposal "w"
//! change 1 add:4 remove:2 voter:4 learner:2 spare:4 witness:4 address:2:x priority:2:5
//!     timing:10ms:100ms replace:3:4 [expecting=2]
//!                            proposes a membership change; `spare` adds a learner; if the leader
//!                            appends a probe, quietly settles and retries, unless `retry=no`;
//!                            a new member gets the data directory of its host, if it has one;
//!                            `replace:3:4:3` gives 4 the address of 3
//! claim 1 3                  makes leader 1 give the listed id 3 to the directory on that host
//! probe 1 remove:2           like `change`, but stops before the retry
//! read 1 r                   starts a linearizable read named r
//! query 1 "x" | respond 1    sends a leader query, or responds to the oldest one
//! transfer 1 [to 2]          transfers leadership
//! compact 1 5                compacts the log up to index 5
//! timing 1 10ms 100ms        sets the heartbeat interval and the election timeout
//!
//! Network
//! deliver 1->2 [first|last|urgent] [term=..] [process=..] ...
//!                            delivers pending messages, optionally with altered fields
//! deliver 1->2 3 [kept]      delivers the third pending message; `kept` leaves a copy
//! deliver all [until idle]   delivers the pending messages on all links, once or repeatedly
//! drop 1->2 [first|last|3]   drops pending messages
//! duplicate 1->2             duplicates the pending messages
//! reverse 1->2               reverses their order
//! keep 1->2 as late          saves copies of them, which `replay late` delivers
//! cut 1->2 | cut 1-2 | cut 1 drops all pending and future messages in one direction, in both,
//!                            or of a replica
//! cut 1->2 bulk              drops only AppendEntries and forwarded proposals
//! heal [1->2|1-2|1]          restores these links, or all
//! unreachable 1 2            reports to 1 that messages to 2 may have been lost
//! peers 2 10ms               reports the round trip from 2 to a quorum without the leader
//! crashed 1 2                reports to 1 that 2 has probably crashed
//!
//! Disks and processes
//! synced 1 [first]           completes all pending writes of 1, or only the first
//! hang 1 | unhang 1          stalls or resumes the disk
//! disk_space 1 no|yes        makes the disk full, or frees space
//! paused 1 yes|no            reports that an error has paused the state machine, or has ended
//! degraded 1 yes|no          reports whether 1 would be a slow leader
//! reading 1 fails            makes log reads from storage fail
//! slow 2                     delays apply reports until `applied 2 first|last`
//! hold 1                     postpones the next outputs until another input or `drain 1`
//! crash 1 | restart 1        crashes or restarts 1, which loses all unsynced writes
//! unmount 1 | mount 1        puts the data directory aside, or back for the next `restart`
//!
//! Time and output
//! advance 1|all 400ms        advances the clock, waking the replica at its deadlines
//! due 1                      advances the clock to the next deadline and wakes the replica
//! timeout 1                  fires the election timer, after an election timeout has passed for
//!                            all replicas except leaders
//! heartbeat 1                advances the clock of leader 1 until it sends its next heartbeats
//! pause 1 400ms | wake 1     advances the clock without waking the replica, or wakes it
//! run 2s                     runs the cluster, omitting messages and writes from the transcript
//! settle                     like `run`, but until the cluster is idle and without passing time
//! status                     prints the state of all replicas
//! quietly <command>          runs a command without a transcript
//! ```

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use littleraft_core::message::MessageClass;
use littleraft_core::{
    Change, Input, LogId, MemberId, Message, Proposal, ReplicaId, State, Timing,
};

use crate::parse::{Words, change, number, time, with_overrides};
use crate::transcript;
use crate::world::{Verbosity, World};

impl World {
    /// Runs one command. `command.rs` lists them.
    ///
    /// # Panics
    ///
    /// If the command is invalid, or if an assertion of the core fails.
    pub fn run_command(&mut self, line: &str) {
        if let Some(command) = line.strip_prefix("quietly ") {
            return self.with_verbosity(Verbosity::Nothing, |world| world.run_command(command));
        }
        let words = Words::parse(line);
        self.execute(&words);
        words.finish();
        self.sync_if_automatic();
    }

    fn execute(&mut self, words: &Words<'_>) {
        let id = |offset| words.id(offset);
        match words.word(0) {
            "cluster" => self.start_cluster(words),
            "state" => self.set_state(words),
            "elect" => self.elect_by(words),
            "propose" => self.propose(words),
            "read" => {
                let ticket = self.ticket(words.word(2));
                self.begin_read(ticket);
                self.step(id(1), Input::Read(ticket));
            }
            "query" => {
                let text = words.text();
                let ticket = self.ticket(&format!("{text:?}"));
                let query = Bytes::copy_from_slice(text.as_bytes());
                self.step(id(1), Input::Query(ticket, query));
            }
            "respond" => {
                let query = self.host(id(1)).queries.pop_front();
                let query = query.expect("a query should be pending");
                let response = query.query.to_ascii_uppercase().into();
                self.step(id(1), Input::QueryResponse(query, Some(response)));
            }
            "transfer" => {
                let to = words.has(2, "to").then(|| ReplicaId(id(3)));
                self.step(id(1), Input::TransferLeadership(to));
            }
            "change" => {
                if words.option("retry") != Some("no") && self.needs_probe(words) {
                    self.probe(words);
                }
                self.change(words);
            }
            "probe" => self.probe(words),
            "join" => self.join(words),
            "claim" => self.claim(id(1), id(2)),
            "lost" => {
                self.committed.retain(|index, _| *index < id(1));
                self.retains_lost_entries = Some(id(3));
            }
            "compact" => self.step(id(1), Input::Compact(id(2))),
            "crashed" => self.report_peer(id(1), id(2), Input::Crashed),
            "unreachable" => self.report_peer(id(1), id(2), Input::Unreachable),
            "disk_space" => self.step(id(1), Input::HasDiskSpace(words.word(2) == "yes")),
            "paused" => self.step(id(1), Input::ApplyPaused(words.word(2) == "yes")),
            "degraded" => self.step(id(1), Input::Slow(words.word(2) == "yes")),
            "peers" => {
                let round_trip = time(words.word(2));
                self.step(id(1), Input::PeerRoundTrip(Some(round_trip)));
            }
            "timing" => {
                let heartbeat = time(words.word(2));
                let election = time(words.word(3));
                let timing = Timing { heartbeat, election };
                self.step(id(1), Input::SetTiming(timing));
            }
            "reading" => self.host(id(1)).is_log_unreadable = words.word(2) == "fails",
            "slow" => self.host(id(1)).is_slow = true,
            "applied" => {
                let unreported = &mut self.host(id(1)).unreported;
                let index = match words.word(2) {
                    "first" => unreported.pop_front(),
                    _ => unreported.pop_back(),
                };
                let index = index.expect("an apply report should be pending");
                self.step(id(1), Input::Applied(index));
            }
            "deliver" if words.has(1, "all") => {
                if words.has(2, "until") && words.has(3, "idle") {
                    self.until_idle(Self::deliver_pending);
                } else {
                    self.deliver_pending();
                }
            }
            "deliver" => {
                for message in self.take(words) {
                    self.deliver(words.link().1, with_overrides(message, words));
                }
            }
            "drop" => drop(self.take(words)),
            "duplicate" => {
                let waiting = self.links.entry(words.link()).or_default();
                waiting.extend(waiting.clone());
            }
            "reverse" => {
                let waiting = self.links.entry(words.link()).or_default();
                waiting.make_contiguous().reverse();
            }
            "keep" => {
                let copies = self.links.entry(words.link()).or_default().clone();
                let name = words.word(3).to_owned();
                self.copies.entry(name).or_default().extend(copies);
            }
            "replay" => {
                for message in self.copies[words.word(1)].clone() {
                    self.deliver(message.to.replica.0, with_overrides(message, words));
                }
            }
            "synced" => {
                let is_selected = words.has(2, "first");
                let count = if is_selected { 1 } else { usize::MAX };
                self.host(id(1)).sync(count);
                self.drain(id(1));
            }
            "hold" => self.host(id(1)).postpones_outputs = true,
            "drain" => {
                self.host(id(1)).postpones_outputs = false;
                self.drain(id(1));
            }
            "hang" => self.host(id(1)).is_disk_hung = true,
            "unhang" => self.host(id(1)).is_disk_hung = false,
            "cut" => self.cut(words),
            "heal" if words.get(1).is_some() => {
                for link in self.named_links(words) {
                    self.cut.remove(&link);
                    self.cut_bulk.remove(&link);
                }
            }
            "heal" => {
                self.cut.clear();
                self.cut_bulk.clear();
            }
            "advance" => self.advance(words),
            "due" => {
                let host = self.host(id(1));
                host.clock = host.clock.max(host.raft().deadline().unwrap().as_nanos());
                self.step(id(1), Input::Wake);
            }
            "timeout" => self.time_out(id(1)),
            "heartbeat" => self.heartbeat(id(1)),
            "pause" => self.host(id(1)).clock += time(words.word(2)).as_nanos() as u64,
            "wake" => self.step(id(1), Input::Wake),
            "run" => self.run(time(words.word(1))),
            "settle" => self.with_verbosity(Verbosity::Decisions, Self::settle),
            "crash" => self.host(id(1)).crash(),
            "restart" => {
                let host = self.host(id(1));
                host.config.process += 1;
                host.start();
                self.with_verbosity(Verbosity::Nothing, |world| world.drain(id(1)));
            }
            "unmount" => {
                let host = self.hosts.remove(&id(1)).expect("replica should exist");
                self.unmounted.insert(id(1), host);
            }
            "mount" => {
                let host = self.unmounted.remove(&id(1)).expect("replica should be unmounted");
                self.hosts.insert(id(1), host);
                self.host(id(1)).crash();
            }
            "status" => self.status(),
            other => panic!("unknown command {other:?}"),
        }
    }

    pub(crate) fn with_verbosity(&mut self, verbosity: Verbosity, action: impl FnOnce(&mut Self)) {
        let before = self.verbosity;
        if before == Verbosity::All {
            self.verbosity = verbosity;
        }
        action(self);
        self.verbosity = before;
    }

    fn report_peer(&mut self, id: u64, peer: u64, input: fn(MemberId) -> Input) {
        let peer = self.member_id(peer);
        self.step(id, input(peer));
    }

    fn member_id(&mut self, id: u64) -> MemberId {
        self.host(id).config.id
    }

    fn claim(&mut self, leader: u64, joiner: u64) {
        let joiner = self.member_id(joiner);
        let host = self.host(leader);
        let now = host.now();
        let raft = host.raft.as_mut().expect("replica should be running");
        if let Err(rejection) = raft.change_membership(now, Change::Claim(joiner)) {
            let joiner = transcript::member(joiner);
            self.print(format!("{leader} rejects the claim of {joiner}: {rejection:?}"));
        }
        self.drain(leader);
    }

    fn ticket(&mut self, description: &str) -> u64 {
        self.tickets.push(description.to_owned());
        self.tickets.len() as u64 - 1
    }

    fn elect_by(&mut self, words: &Words<'_>) {
        let id = words.id(1);
        let voters: Vec<u64> = if words.has(2, "by") {
            words.rest(3).into_iter().map(number).collect()
        } else {
            self.hosts.keys().copied().collect()
        };
        self.with_verbosity(Verbosity::Results, |world| world.elect(id, &voters));
        let term = self.host(id).raft().term();
        self.print(format!("{id} becomes leader, term {term}"));
    }

    fn propose(&mut self, words: &Words<'_>) {
        let text = words.text();
        let ticket = self.ticket(&format!("{text:?}"));
        let length = words.number("bytes").unwrap_or_default() as usize;
        let payload = Bytes::from(format!("{text:.<length$}"));
        let ticket_of =
            |text| self.tickets.iter().position(|ticket| *ticket == format!("{text:?}"));
        let after = words.option("after").and_then(ticket_of);
        let proposal = Proposal {
            after: after.map_or(0, |ticket| self.number(words, ticket as u64)),
            ..Proposal::command(payload)
        };
        let number = self.number(words, ticket);
        self.step(words.id(1), Input::Propose { number, proposal });
    }

    /// Returns the number for a proposal. Each process of a replica has its own prefix.
    fn number(&mut self, words: &Words<'_>, ticket: u64) -> u64 {
        let own = self.host(words.id(1)).prefix();
        (words.number("prefix").unwrap_or(own) << 32) + ticket + 1
    }

    fn needs_probe(&mut self, words: &Words<'_>) -> bool {
        let input = self.change_input(words);
        let host = self.host(words.id(1));
        let mut copy = host.raft().clone();
        let now = host.now();
        copy.step(now, input);
        copy.last() > host.raft().last() && copy.membership() == host.raft().membership()
    }

    fn probe(&mut self, words: &Words<'_>) {
        self.with_verbosity(Verbosity::Nothing, |world| {
            world.change(words);
            world.settle();
        });
    }

    fn change(&mut self, words: &Words<'_>) {
        let input = self.change_input(words);
        self.step(words.id(1), input);
    }

    fn change_input(&mut self, words: &Words<'_>) -> Input {
        let directory_of = |id| Some(self.hosts.get(&id)?.config.id.directory_id);
        let changes: Vec<Change> =
            words.rest(2).iter().map(|word| change(word, directory_of)).collect();
        let ticket = self.ticket(&words.rest(2).join(" "));
        let proposal =
            Proposal { members_version: words.number("expecting"), ..Proposal::changes(&changes) };
        let number = self.number(words, ticket);
        Input::Propose { number, proposal }
    }

    fn take(&mut self, words: &Words<'_>) -> Vec<Message> {
        let waiting = self.links.entry(words.link()).or_default();
        match words.get(2) {
            Some("first") => waiting.pop_front().into_iter().collect(),
            Some("last") => waiting.pop_back().into_iter().collect(),
            Some("urgent") => {
                let all = std::mem::take(waiting).into_iter();
                let (urgent, others): (VecDeque<_>, _) =
                    all.partition(|message| message.class() == MessageClass::Urgent);
                *waiting = others;
                urgent.into()
            }
            Some(nth) => {
                let offset = (number(nth) as usize).checked_sub(1).expect("the first message is 1");
                if words.has(3, "kept") {
                    return waiting.get(offset).cloned().into_iter().collect();
                }
                waiting.remove(offset).into_iter().collect()
            }
            None => std::mem::take(waiting).into(),
        }
    }

    fn cut(&mut self, words: &Words<'_>) {
        if words.has(2, "bulk") {
            self.cut_bulk.insert(words.link());
            return;
        }
        for link in self.named_links(words) {
            self.cut.insert(link);
            self.links.remove(&link);
        }
    }

    /// Returns the links that `1->2`, `1-2` or `1` stands for.
    fn named_links(&mut self, words: &Words<'_>) -> Vec<(u64, u64)> {
        if words.word(1).contains("->") {
            return vec![words.link()];
        }
        let (id, others): (u64, Vec<u64>) = match words.word(1).split_once('-') {
            Some((id, other)) => (number(id), vec![number(other)]),
            None => (self.member_id(words.id(1)).replica.0, self.hosts.keys().copied().collect()),
        };
        let others = others.into_iter().filter(|other| *other != id);
        others.flat_map(|other| [(id, other), (other, id)]).collect()
    }

    /// Fires a replica's election timer. The other clocks advance so that leader stickiness no
    /// longer applies, except those of leaders, so that a partitioned one does not step down yet.
    fn time_out(&mut self, id: u64) {
        for host in self.hosts.values_mut() {
            if !host.is_leader() {
                host.clock += host.config.timing.election.as_nanos() as u64;
            }
        }
        let host = self.host(id);
        if let Some(raft) = &host.raft
            && !host.is_leader()
        {
            // The randomized timer of a learner runs for up to three election timeouts.
            let longest = 3 * raft.election_timeout().as_nanos() as u64;
            self.wake_after(id, longest);
        }
    }

    fn heartbeat(&mut self, id: u64) {
        let host = self.host(id);
        if host.is_leader() {
            // The next deadline may be too early, because recent entries postpone a heartbeat.
            let interval = host.config.timing.heartbeat.as_nanos() as u64;
            self.wake_after(id, interval);
        }
    }

    /// Wakes a replica at its next deadline, but no sooner than in `nanos`.
    fn wake_after(&mut self, id: u64, nanos: u64) {
        let host = self.host(id);
        host.clock =
            (host.clock + nanos).max(host.raft().deadline().unwrap_or_default().as_nanos());
        self.step(id, Input::Wake);
    }

    fn advance(&mut self, words: &Words<'_>) {
        let nanos = time(words.word(2)).as_nanos() as u64;
        let ids: Vec<u64> = match words.word(1) {
            "all" => self.hosts.keys().copied().collect(),
            id => vec![number(id)],
        };
        self.advance_clocks(nanos, &ids, |_| {});
    }

    fn run(&mut self, time: Duration) {
        let ids: Vec<u64> = self.hosts.keys().copied().collect();
        self.with_verbosity(Verbosity::Decisions, |world| {
            world.settle();
            world.advance_clocks(time.as_nanos() as u64, &ids, Self::settle);
        });
    }

    /// Advances the clocks of `ids` in lockstep, waking each replica at its deadlines.
    fn advance_clocks(&mut self, nanos: u64, ids: &[u64], after: impl Fn(&mut Self)) {
        let mut remaining = nanos;
        loop {
            let until = |id: &u64| {
                let host = &self.hosts[id];
                let deadline = host.raft.as_ref().and_then(|raft| raft.deadline());
                deadline.map_or(remaining + 1, |at| at.as_nanos().saturating_sub(host.clock))
            };
            let next = ids.iter().map(|id| (until(id), *id)).min();
            let (wait, first) = next.expect("cluster should not be empty");
            let elapsed = wait.min(remaining);
            for &id in ids {
                self.host(id).clock += elapsed;
            }
            if wait > remaining {
                return;
            }
            remaining -= elapsed;
            self.step(first, Input::Wake);
            after(self);
        }
    }

    fn status(&mut self) {
        let ids: Vec<u64> = self.hosts.keys().copied().collect();
        for id in ids {
            let host = &self.hosts[&id];
            let Some(raft) = &host.raft else {
                let state = if host.is_joining { "is joining" } else { "crashed" };
                self.print(format!("{id} {state}"));
                continue;
            };
            let role = match (raft.state(), raft.leader()) {
                (State::Leader, _) => "leader".to_owned(),
                (State::Follower, Some(leader)) => format!("follows {}", leader.replica),
                (State::Follower, None) => "has no leader".to_owned(),
                (State::PreCandidate, _) => "pre-candidate".to_owned(),
                (State::Candidate, _) => "candidate".to_owned(),
            };
            let first = raft.base().index.max(1);
            let log = (first..=raft.last().index)
                .filter_map(|index| raft.term_at(index).map(|term| LogId::new(index, term)));
            let log = transcript::positions(log);
            let term = raft.term();
            let committed = raft.commit_index();
            let durable = raft.durable_index();
            let line = format!(
                "{id} {role}, term {term}, log {log}, durable {durable}, committed {committed}"
            );
            self.print(line);
        }
    }
}

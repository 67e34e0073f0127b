//! Scenario: two data directories of one learner run at the same time, and campaign in one term.
//!
//! The learner is replaced with an empty directory, and the leader fails after only that directory
//! has received its binding. Each directory then has a log that binds itself.

use std::fmt::Debug;
use std::mem;

use littleraft::raw::RawStateMachine;
use littleraft_core::{Change, Member, Message, ReplicaId, Role, State};
use littleraft_engine::EngineInput;

use super::any_replica::AnyReplica;
use super::disk::SimDisk;
use super::fault::Fault;
use super::host::time;
use super::replica::Part;
use super::world::{SimEvent, World, address};
use crate::clock::{Clock, MILLI, SECOND};
use crate::report::Violation;

/// A replica that the scenario runs itself, because a host has only one directory.
struct Candidate<M: RawStateMachine<Response: Debug>> {
    id: u64,
    replica: AnyReplica<M>,
    clock: Clock,
    /// Its messages, which the network delays until the next exchange.
    outbox: Vec<Message>,
}

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    pub(super) fn campaign_with_two_directories(&mut self) -> Result<(), Violation> {
        let is_allowed =
            self.faults.allows(Fault::ClonedDirectory) && !self.faults.allows(Fault::Move);
        let Some(leader) = self.leader_of_full_voters()?.filter(|_| is_allowed) else {
            return Ok(());
        };
        let Some(mut candidates) = self.bind_two_directories(leader)? else {
            return Ok(());
        };
        for candidate in &mut candidates {
            // The voters time out too, which makes them forget the other directory.
            self.pass(4 * self.election_nanos())?;
            self.request_pre_votes(candidate)?;
        }
        let campaigns = |it: &Candidate<M>| it.replica.raft().state() == State::Candidate;
        if candidates.iter().all(campaigns) {
            self.reach("two directories campaigned in one term");
        }
        for candidate in candidates.iter_mut().rev() {
            self.exchange(candidate)?;
        }
        let [first, second] = candidates.map(|candidate| {
            let raft = candidate.replica.raft();
            (raft.state() == State::Leader).then(|| raft.term())
        });
        self.ensure(
            first.is_none() || first != second,
            "election safety",
            || format!("two directories of one learner are both leader of term {first:?}"),
        )
    }

    /// Returns the new and the old directory, and leaves the voters unable to reach each other.
    fn bind_two_directories(
        &mut self,
        leader: u64,
    ) -> Result<Option<[Candidate<M>; 2]>, Violation> {
        let (voters, id) = (self.members(), self.new_replica(false));
        let learner = Member {
            role: Some(Role::Learner),
            ..Member::voter(id, address(id))
        };
        self.propose_change(leader, vec![Change::Add(learner)], None);
        self.pass(3 * SECOND)?;

        // The usual checks assume one directory per replica.
        self.ledger.open().is_closed = true;
        let old = self.take_candidate(id);
        self.replace_disk(id, SimDisk::default());
        let directory_id = self.random.next() | 1;
        let setup = &mut self.host(id).setup;
        (setup.bootstrap.directory_id, setup.heals) = (directory_id, true);
        self.start(id);
        let has_binding = |world: &Self, host: u64| {
            let running = world.hosts[&host].running.as_ref();
            let member = running.and_then(|it| it.membership().member(ReplicaId(id)));
            member.is_some_and(|member| member.directory_id == Some(directory_id))
        };
        self.step_until(|world| has_binding(world, leader))?;
        for from in &voters {
            self.cut.extend(voters.iter().map(|to| (*from, *to)));
        }
        self.drop_partitioned_messages();
        self.step_until(|world| has_binding(world, id))?;
        self.break_down(leader, Fault::Kill);
        Ok(self.take_candidate(id).zip(old).map(Into::into))
    }

    fn take_candidate(&mut self, id: u64) -> Option<Candidate<M>> {
        let host = self.host(id);
        Some(Candidate {
            id,
            replica: host.running.take()?,
            clock: host.clock,
            outbox: Vec::new(),
        })
    }

    fn request_pre_votes(&mut self, candidate: &mut Candidate<M>) -> Result<(), Violation> {
        let until = self.now + 5 * SECOND;
        while candidate.replica.raft().state() == State::Follower && self.now < until {
            self.pass(20 * MILLI)?;
            candidate.replica.wake();
            self.run_candidate(candidate);
        }
        self.exchange(candidate)
    }

    /// Sends the candidate's messages, and delivers the replies.
    fn exchange(&mut self, candidate: &mut Candidate<M>) -> Result<(), Violation> {
        for (to, message) in self.route(&candidate.replica, mem::take(&mut candidate.outbox)) {
            self.send(to, message);
        }
        let until = self.now + 20 * MILLI;
        while let Some((_, due)) = self.due.first_key_value().filter(|(at, _)| at.0 < until) {
            if let SimEvent::Arrive(to, message) = due
                && *to == candidate.id
            {
                candidate
                    .replica
                    .give(EngineInput::message(message.clone()));
            }
            self.step()?;
        }
        self.run_candidate(candidate);
        Ok(())
    }

    fn run_candidate(&mut self, candidate: &mut Candidate<M>) {
        let mut now = time(self.now, &self.hosts[&candidate.id]);
        now.monotonic = candidate.clock.shows(self.now);
        let (replica, parts) = (&mut candidate.replica, [Part::Core, Part::Log]);
        while let Some(part) = parts.into_iter().find(|part| replica.has_work(*part)) {
            let output = replica.run(part, now, &mut self.random);
            candidate
                .outbox
                .extend(output.expect("disk should work").messages);
        }
    }
}

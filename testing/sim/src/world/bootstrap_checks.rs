//! Checks when a replica may create or enter a cluster, and selects the cluster under test.

use littleraft_core::join::JoinOutcome;
use littleraft_core::message::Body;
use littleraft_core::{Identity, Message};

use super::World;
use crate::checks::Checks;
use crate::host::process::Phase;
use crate::settings::setup::Mode;
use crate::state_machine::Simulated;

impl<M: Simulated> World<'_, M> {
    /// Records a message from a replica that is not running as a member.
    pub(super) fn record_join_message(&mut self, id: u64, message: &Message, has_state: bool) {
        match &message.body {
            Body::Join(_) => self.host(id).joiner = Some((message.from, message.process)),
            Body::JoinReply(reply) if matches!(reply.outcome, JoinOutcome::NoCluster { .. }) => {
                let replies = &mut self.bootstrap.empty_replies;
                *replies.entry((id, reply.process)).or_insert(true) &= has_state;
            }
            _ => {}
        }
    }

    /// Checks a replica that has tried to store a cluster id in its last step.
    pub(super) fn check_entry(&mut self, id: u64, phase: Phase, has_state: bool) {
        let Some(identity) = self.hosts[&id].durable.entered().take() else {
            return;
        };
        // A sole initial member needs no reply, so it bootstraps as soon as its log is open.
        let has_waited = self.hosts[&id].joiner.is_some();
        if phase == Phase::Waiting || !has_waited {
            self.check_founder(id, has_state);
        } else if identity.cluster == self.cluster {
            self.check_admitted(identity);
        }
    }

    fn check_admitted(&mut self, identity: Identity) {
        let id = identity.replica.0;
        if !self.checks.has_admitted(identity.member_id()) {
            let text =
                format!("replica {id} entered the cluster before its addition was committed");
            self.violate("committed admission", text);
        }
        match self.hosts[&id].setup.mode {
            _ if id <= self.initial_members.len() as u64 => {}
            Mode::Join => self.reach("replica added itself"),
            _ => self.reach("idle replica added by the operator"),
        }
    }

    /// Checks that all initial members, and all members in the founder's member file, have replied
    /// to the founder's process that they have no cluster.
    fn check_founder(&mut self, id: u64, has_state: bool) {
        self.log_event(format!("{id} bootstraps a cluster"));
        self.record_bootstrap();
        let process = self.hosts[&id].joiner.map_or(0, |(_, process)| process);
        let reply = |member: u64| self.bootstrap.empty_replies.get(&(member, process)).copied();
        let is_restored = self.bootstrap.is_restored();
        let may_have_state = |member| is_restored || (member == id && self.imports(id));
        let mut initial = self.initial_members.iter().map(|member| member.id.0);
        let missing = initial.find(|member| {
            let state = if *member == id { Some(has_state) } else { reply(*member) };
            !state.is_some_and(|has_state| !has_state || may_have_state(*member))
        });
        let mut former = self.hosts[&id].former_members.iter().copied();
        let missing = missing.or(former.find(|member| *member != id && reply(*member).is_none()));
        if let Some(member) = missing {
            let text = format!("{id} bootstrapped, although {member} may have a cluster's data");
            self.violate("bootstrap needs all members", text);
        }
    }

    /// Registers a replica that has started with the checks of its cluster. Unless disks can fail
    /// during the bootstrap, the first cluster is the one under test.
    pub(super) fn begin_checks(&mut self, id: u64) {
        let host = &self.hosts[&id];
        let raft = host.running.as_ref().expect("replica should be running").raft();
        let cluster = raft.config().cluster;
        if self.cluster == 0 && self.disks.is_none() {
            self.cluster = cluster;
        }
        if self.cluster == cluster {
            self.checks.record_start(raft, host.incarnation, &host.durable);
        } else if self.cluster == 0 {
            let checks = self.bootstrap.candidates.entry(cluster);
            let checks = checks.or_insert_with(|| Checks::new(true));
            checks.record_start(raft, host.incarnation, &host.durable);
        }
    }

    /// Checks that a second cluster commits only if a majority of several initial members was
    /// wiped. Called after each step of a leader.
    pub(super) fn check_first_commit(&mut self, id: u64) {
        let running = self.hosts[&id].running.as_ref();
        let raft = running.expect("replica should be running").raft();
        let cluster = raft.config().cluster;
        let has_committed = raft.term_at(raft.commit_index()) == Some(raft.term());
        if !has_committed || !self.bootstrap.committed.insert(cluster) {
            return;
        }
        if let Some(checks) = self.bootstrap.candidates.remove(&cluster) {
            self.cluster = cluster;
            self.checks = checks;
            self.bootstrap.candidates.clear();
            self.mark_foreign_volumes();
        }
        if cluster == self.cluster {
            return;
        }
        self.log_event(format!("{id} commits in a second cluster"));
        let count = self.initial_members.len();
        let wiped = self.bootstrap.wiped.range(..=count as u64).count();
        if 2 * wiped <= count {
            let text =
                format!("two clusters commit, but only {wiped} of {count} members were wiped");
            self.violate("one cluster", text);
        }
        self.reach(match count {
            1 => "sole member bootstrapped a second cluster",
            _ => "wiped members formed a second cluster",
        });
        // Make its state differ from any state of the original cluster.
        self.propose_foreign(id);
    }
}

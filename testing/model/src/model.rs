//! The transitions of the model: the possible events of a state, and its successors.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use bytes::Bytes;
use littleraft_core::{Input, Proposal, ReplicaId, State as ServerState};
use stateright::{Model, Property};

use crate::action::Action;
use crate::bounds::{Bounds, Setting};
use crate::envelope::Envelope;
use crate::invariants::{History, Invariant};
use crate::properties::properties;
use crate::replica::{Effects, Replica};
use crate::state::State;

/// Three replicas with an initial setting and bounds.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// The initial state.
    pub setting: Setting,
    /// The maximum number of events of each kind.
    pub bounds: Bounds,
}

const IDS: [ReplicaId; 3] = [ReplicaId(1), ReplicaId(2), ReplicaId(3)];

impl Cluster {
    fn initial_state(&self) -> State {
        let initial_members = self.setting.initial_members();
        let replicas = IDS.map(|id| {
            let replica = Replica::new(
                id,
                self.setting.replica_on(id),
                initial_members.clone(),
                self.setting.shared_config(),
            );
            let fingerprint = replica.fingerprint();
            (Arc::new(replica), fingerprint)
        });
        State {
            now: 0,
            replicas,
            in_transit: Vec::new(),
            delayed: Vec::new(),
            history: Arc::new(History::default()),
            budget: Bounds {
                timeouts: u8::MAX,
                heartbeats: u8::MAX,
                proposals: u8::MAX,
                ..self.bounds
            },
            violation: None,
        }
    }

    /// Returns the state that results from electing replica 1 and delivering all messages.
    fn after_election(&self) -> State {
        let mut state = self.initial_state();
        let one = IDS[0];
        for _ in 0..2 {
            state = self.after(&state, Action::Timeout(one));
            while let Some(next) = self.settle_once(&state) {
                state = next;
            }
        }
        assert_eq!(
            state.replica(one).raft.state(),
            ServerState::Leader,
            "replica 1 should be elected"
        );
        state
    }

    /// Returns the state in which replica 1 is partitioned and has two entries that no other
    /// replica has. Replicas 2 and 3 have elected replica 2, and both have the first entry of the
    /// new term.
    fn after_failover(&self) -> State {
        let [one, two, three] = IDS;
        let mut state = self.after_election();
        for _ in 0..2 {
            state = self.after(&state, Action::Propose(one));
            state = self.after(&state, Action::Sync(one));
        }
        while state.replica(two).raft.state() != ServerState::Leader {
            state = self.after(&state, Action::Timeout(two));
            state.partition(one);
            while let Some(next) = self.settle_once(&state) {
                state = next;
                state.partition(one);
            }
        }
        let [two, three] = [two, three].map(|id| &state.replica(id).raft);
        assert_eq!(two.commit_index(), 2, "replica 2 should have committed its first entry");
        assert_eq!(two.last(), three.last(), "replica 3 should have that entry");
        state
    }

    /// Returns the state after the first attempt at each change, which only appends its probe.
    fn after_probes(&self) -> State {
        let mut state = self.after_election();
        state.budget.proposals = 0;
        state.budget.changes = u8::MAX;
        for change in 0..self.setting.changes().len() {
            state = self.after(&state, Action::Change(IDS[0], change));
        }
        while let Some(next) = self.settle_once(&state) {
            state = next;
        }
        state
    }

    /// Returns the initial state of [`Setting::Directories`].
    fn with_two_candidates(&self) -> State {
        let mut state = self.initial_state();
        for id in &IDS[1..] {
            state = self.after(&state, Action::Timeout(*id));
            while let Some(envelope) = state.in_transit.first().cloned() {
                state = self.after(&state, Action::Deliver(envelope));
            }
            assert_eq!(state.replica(*id).raft.state(), ServerState::Candidate);
        }
        state
    }

    /// Returns the initial states of [`Setting::Wiped`].
    fn replacement_stages(&self) -> Vec<State> {
        let [one, two, three] = IDS;
        let mut state = self.after(&self.after_election(), Action::Propose(one));
        while !state.history.has_command() {
            let is_for_two = |action: &Action| match action {
                Action::Deliver(envelope) => envelope.link().1 == two,
                _ => false,
            };
            let next = syncs(&state).chain(deliveries(&state)).find(|action| !is_for_two(action));
            state = self.after(&state, next.expect("command should be committed"));
        }
        state.budget.wipes = 1;
        state = self.after(&state, Action::Wipe(three));
        let mut stages = Vec::new();
        loop {
            stages.push(state.clone());
            while let Some(next) = self.settle_once(&state) {
                state = next;
            }
            if state.violation.is_some() {
                // The search reports the violation.
                return stages;
            }
            let leader = &state.replica(one).raft;
            if leader.membership().votes(state.replica(three).member_id()) {
                return stages;
            }
            assert!(stages.len() < 10, "replica 3 should be replaced");
            state = self.after(&state, Action::Timeout(one));
        }
    }

    /// Returns the state after the next delivery, sync or join step that has an effect, or `None`
    /// if there is none.
    fn settle_once(&self, state: &State) -> Option<State> {
        if state.violation.is_some() {
            return None;
        }
        let mut actions = deliveries(state).chain(syncs(state)).chain(joins(state));
        actions.find_map(|action| self.try_action(state, &action))
    }

    fn after(&self, state: &State, action: Action) -> State {
        self.try_action(state, &action).expect("action should change the state")
    }

    pub(crate) fn leaders_at_start(&self) -> usize {
        match self.setting {
            Setting::Elections | Setting::Directories => 0,
            Setting::Replication
            | Setting::Members
            | Setting::Reads
            | Setting::Leases
            | Setting::Wiped => 1,
            Setting::Snapshots => 2,
        }
    }

    fn may_time_out(&self, state: &State, id: ReplicaId) -> bool {
        let raft = &state.replica(id).raft;
        let budget = match raft.state() {
            ServerState::Leader => state.budget.heartbeats,
            _ => state.budget.timeouts,
        };
        // The three replicas are interchangeable before the first election, so it is sufficient to
        // explore the case in which replica 1 times out first.
        let is_first = state.now == 0 && self.setting == Setting::Elections;
        budget > 0 && raft.deadline().is_some() && !(is_first && id != IDS[0])
    }

    fn try_action(&self, state: &State, action: &Action) -> Option<State> {
        let mut next = state.clone();
        let result = catch_unwind(AssertUnwindSafe(|| self.apply_action(&mut next, action)));
        match result {
            Ok(true) => next.normalize(),
            Ok(false) => return None,
            Err(_) => next.violation = Some(Invariant::Panic),
        }
        Some(next)
    }

    /// Applies an event. Returns `false` if the event changes nothing.
    fn apply_action(&self, state: &mut State, action: &Action) -> bool {
        match action {
            Action::Deliver(envelope) => {
                state.dequeue(envelope);
                state.deliver(envelope);
            }
            Action::Delay(envelope) => {
                state.budget.stragglers -= 1;
                state.dequeue(envelope);
                state.delayed.push(envelope.clone());
            }
            Action::DeliverDelayed(envelope) => {
                state.delayed.retain(|other| other != envelope);
                // Delivering a message that has no effect is equivalent to losing the message, and
                // that case is already explored.
                if !state.deliver(envelope) {
                    return false;
                }
            }
            Action::Duplicate(envelope) => {
                state.budget.duplicates -= 1;
                state.dequeue(envelope);
                state.delayed.push(envelope.clone());
                state.deliver(envelope);
            }
            Action::Timeout(id) => state.time_out(*id, None),
            Action::TimeoutWhileSlow(id, slow) => {
                state.time_out(*id, Some(*slow));
                state.budget.slips = 0;
            }
            Action::Sync(id) => {
                state.step(*id, |replica| replica.sync().expect("a write should be pending"));
            }
            Action::Crash(id) => {
                state.budget.crashes -= 1;
                let saved = state.replica(*id).saved_index();
                Arc::make_mut(&mut state.history).record_crash(*id, saved);
                state.step(*id, Replica::crash);
            }
            Action::Wipe(id) => {
                state.budget.wipes -= 1;
                Arc::make_mut(&mut state.history).record_crash(*id, 0);
                state.step(*id, Replica::wipe);
            }
            Action::Claim(leader, joiner) => {
                let joiner = state.replica(*joiner).member_id();
                let mut is_added = false;
                state.step(*leader, |replica| {
                    let effects = replica.claim(joiner);
                    is_added = effects.is_some();
                    effects.unwrap_or_default()
                });
                if !is_added {
                    return false;
                }
            }
            Action::Accept(member, joiner) => {
                let committed = state.replica(*member).raft.committed_membership();
                state.step(*joiner, |replica| replica.accept(&committed));
            }
            Action::Read(id) => {
                state.budget.reads -= 1;
                let ticket = state.budget.reads.into();
                Arc::make_mut(&mut state.history).record_read(ticket, *id);
                state.step(*id, |replica| replica.step(Input::Read(ticket)));
            }
            Action::Compact(id) => {
                state.budget.compactions -= 1;
                state.step(*id, Replica::compact);
            }
            Action::Propose(id) => {
                state.budget.proposals -= 1;
                let payload = Bytes::copy_from_slice(&[state.budget.proposals]);
                state.propose(*id, Proposal::command(payload));
            }
            Action::Change(id, change) => {
                state.budget.changes -= 1;
                let changes = &self.setting.changes()[*change];
                state.propose(*id, Proposal::changes(changes));
            }
        }
        true
    }
}

impl State {
    /// Runs `act` on a replica and checks the invariants. Returns whether the replica sent a
    /// message.
    fn step(&mut self, id: ReplicaId, act: impl FnOnce(&mut Replica) -> Effects) -> bool {
        let (replica, fingerprint) = &mut self.replicas[Self::offset(id)];
        let replica = Arc::make_mut(replica);
        let effects = act(replica);
        *fingerprint = replica.fingerprint();
        let history = Arc::make_mut(&mut self.history);
        let all = self.replicas.iter().map(|(replica, _)| &**replica);
        let result = history.check_step(&self.replicas[Self::offset(id)].0, all, &effects);
        self.violation = result.err();
        let has_sent = !effects.messages.is_empty();
        let new = effects.messages.into_iter().map(Envelope::new);
        self.in_transit.extend(new);
        has_sent
    }

    /// Delivers a message. Returns whether the receiver changed its state or sent a message.
    fn deliver(&mut self, envelope: &Envelope) -> bool {
        let to = envelope.link().1;
        let message = envelope.message().clone();
        let before = self.replicas[Self::offset(to)].1;
        let has_sent = self.step(to, |replica| replica.step(Input::Message(message.into())));
        has_sent || self.replicas[Self::offset(to)].1 != before
    }

    fn time_out(&mut self, id: ReplicaId, slow: Option<ReplicaId>) {
        let server_state = self.replica(id).raft.state();
        let wait = self.replica(id).nanos_until_deadline();
        match server_state {
            ServerState::Leader => self.budget.heartbeats -= 1,
            _ => self.budget.timeouts -= 1,
        }
        self.now += wait;
        for (replica, fingerprint) in &mut self.replicas {
            let is_slow = slow == Some(replica.id());
            let drift = if is_slow { self.budget.slips.into() } else { 0 };
            // The other replicas also observe the new time, but their timers fire later.
            *fingerprint = Arc::make_mut(replica).advance_clock(wait.saturating_sub(drift));
        }
        self.step(id, |replica| replica.step(Input::Wake));
    }

    fn propose(&mut self, id: ReplicaId, proposal: Proposal) {
        // This count increases with every proposal or change, because the remaining budgets only
        // decrease.
        let count = u64::from(u8::MAX - self.budget.proposals - self.budget.changes);
        self.step(id, |replica| {
            let number = (id.0 << 40) + replica.raft.config().process + count;
            replica.step(Input::Propose { number, proposal })
        });
    }
}

fn deliveries(state: &State) -> impl Iterator<Item = Action> {
    state.next_deliveries().cloned().map(Action::Deliver)
}

fn syncs(state: &State) -> impl Iterator<Item = Action> {
    let syncing = IDS.into_iter().filter(|id| state.replica(*id).has_pending_writes());
    syncing.map(Action::Sync)
}

/// Returns the possible answers to the join requests of wiped hosts, which repeat them forever.
fn joins(state: &State) -> Vec<Action> {
    let mut actions = Vec::new();
    for joiner in IDS.into_iter().filter(|id| state.replica(*id).is_joining) {
        let new = state.replica(joiner).member_id();
        for member in IDS {
            let raft = &state.replica(member).raft;
            if raft.committed_membership().membership.contains(new) {
                actions.push(Action::Accept(member, joiner));
            } else if raft.state() == ServerState::Leader && !raft.membership().contains(new) {
                actions.push(Action::Claim(member, joiner));
            }
        }
    }
    actions
}

impl Model for Cluster {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let states = match self.setting {
            Setting::Elections => vec![self.initial_state()],
            Setting::Directories => vec![self.with_two_candidates()],
            Setting::Snapshots => vec![self.after_failover()],
            Setting::Members => vec![self.after_probes()],
            Setting::Wiped => self.replacement_stages(),
            _ => vec![self.after_election()],
        };
        let budget = self.bounds;
        states.into_iter().map(|state| State { budget, ..state }).collect()
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.violation.is_some() {
            return;
        }
        let budget = &state.budget;
        actions.extend(deliveries(state));
        actions.extend(state.delayed.iter().cloned().map(Action::DeliverDelayed));
        actions.extend(syncs(state));
        actions.extend(joins(state));
        if budget.duplicates > 0 {
            actions.extend(state.next_deliveries().cloned().map(Action::Duplicate));
        }
        if budget.stragglers > 0 {
            actions.extend(state.next_deliveries().cloned().map(Action::Delay));
        }
        for id in IDS.into_iter().filter(|id| !state.replica(*id).is_joining) {
            if self.may_time_out(state, id) {
                actions.push(Action::Timeout(id));
            }
            if self.may_time_out(state, id)
                && budget.slips > 0
                && state.replica(id).nanos_until_deadline() > 0
            {
                let others = IDS.into_iter().filter(|other| *other != id);
                actions.extend(others.map(|slow| Action::TimeoutWhileSlow(id, slow)));
            }
            if budget.reads > 0 {
                actions.push(Action::Read(id));
            }
            if budget.compactions > 0 && state.replica(id).may_compact() {
                actions.push(Action::Compact(id));
            }
            if budget.crashes > 0 {
                actions.push(Action::Crash(id));
            }
            if budget.wipes > 0 {
                actions.push(Action::Wipe(id));
            }
            let is_leader = state.replica(id).raft.state() == ServerState::Leader;
            if is_leader && budget.proposals > 0 {
                actions.push(Action::Propose(id));
            }
            if is_leader && budget.changes > 0 {
                let count = self.setting.changes().len();
                actions.extend((0..count).map(|change| Action::Change(id, change)));
            }
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        self.try_action(state, &action)
    }

    fn within_boundary(&self, state: &State) -> bool {
        let is_in_first_term = |id: &ReplicaId| state.replica(*id).raft.term() <= 1;
        self.setting != Setting::Directories || IDS.iter().all(is_in_first_term)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties()
    }
}

//! The transitions of the model: the possible events of a state, and its successors.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use bytes::Bytes;
use littleraft_core::{Input, Proposal, ReplicaId, State as Part};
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
    fn started(&self) -> State {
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
            letters: Vec::new(),
            stragglers: Vec::new(),
            known: Arc::new(History::default()),
            left: Bounds {
                timeouts: u8::MAX,
                heartbeats: u8::MAX,
                proposals: u8::MAX,
                ..self.bounds
            },
            broken: None,
        }
    }

    /// Returns the state that results from electing replica 1 and delivering all messages.
    fn elected(&self) -> State {
        let mut state = self.started();
        let one = IDS[0];
        for _ in 0..2 {
            state = self.after(&state, Action::Timeout(one));
            while let Some(next) = self.settle_once(&state) {
                state = next;
            }
        }
        assert_eq!(
            state.replica(one).raft.state(),
            Part::Leader,
            "replica 1 should be elected"
        );
        state
    }

    /// Returns the state in which replica 1 is partitioned and has two entries that no other
    /// replica has. Replicas 2 and 3 have elected replica 2, and both have the first entry of the
    /// new term.
    fn replaced(&self) -> State {
        let [one, two, three] = IDS;
        let mut state = self.elected();
        for _ in 0..2 {
            state = self.after(&state, Action::Propose(one));
            state = self.after(&state, Action::Flush(one));
        }
        while state.replica(two).raft.state() != Part::Leader {
            state = self.after(&state, Action::Timeout(two));
            state.cut_off(one);
            while let Some(next) = self.settle_once(&state) {
                state = next;
                state.cut_off(one);
            }
        }
        let [two, three] = [two, three].map(|id| &state.replica(id).raft);
        assert_eq!(
            two.commit_index(),
            2,
            "replica 2 should have committed its first entry"
        );
        assert_eq!(two.last(), three.last(), "replica 3 should have that entry");
        state
    }

    /// Returns the state after the first attempt at each change, which only appends its probe.
    fn probed(&self) -> State {
        let mut state = self.elected();
        (state.left.proposals, state.left.changes) = (0, u8::MAX);
        for which in 0..self.setting.changes().len() {
            state = self.after(&state, Action::Change(IDS[0], which));
        }
        while let Some(next) = self.settle_once(&state) {
            state = next;
        }
        state
    }

    /// Returns the initial state of [`Setting::Directories`].
    fn competing(&self) -> State {
        let mut state = self.started();
        for id in &IDS[1..] {
            state = self.after(&state, Action::Timeout(*id));
            while let Some(letter) = state.letters.first().cloned() {
                state = self.after(&state, Action::Deliver(letter));
            }
            assert_eq!(state.replica(*id).raft.state(), Part::Candidate);
        }
        state
    }

    /// Returns the initial states of [`Setting::Wiped`].
    fn replacement(&self) -> Vec<State> {
        let [one, two, three] = IDS;
        let mut state = self.after(&self.elected(), Action::Propose(one));
        while !state.known.has_command() {
            let is_for_two = |action: &Action| matches!(action, Action::Deliver(letter) if letter.link().1 == two);
            let next = flushes(&state)
                .chain(deliveries(&state))
                .find(|action| !is_for_two(action));
            state = self.after(&state, next.expect("command should be committed"));
        }
        state.left.wipes = 1;
        state = self.after(&state, Action::Wipe(three));
        let mut stages = Vec::new();
        loop {
            stages.push(state.clone());
            while let Some(next) = self.settle_once(&state) {
                state = next;
            }
            if state.broken.is_some() {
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

    /// Returns the state after the next delivery, sync or join step that has an effect, or `None` if
    /// there is none.
    fn settle_once(&self, state: &State) -> Option<State> {
        if state.broken.is_some() {
            return None;
        }
        let mut actions = deliveries(state).chain(flushes(state)).chain(joins(state));
        actions.find_map(|action| self.happens(state, &action))
    }

    fn after(&self, state: &State, action: Action) -> State {
        self.happens(state, &action)
            .expect("action should change the state")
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
        let left = match raft.state() {
            Part::Leader => state.left.heartbeats,
            _ => state.left.timeouts,
        };
        // The three replicas are interchangeable before the first election, so it is sufficient to
        // explore the case in which replica 1 times out first.
        let is_first = state.now == 0 && self.setting == Setting::Elections;
        left > 0 && raft.deadline().is_some() && !(is_first && id != IDS[0])
    }

    fn happens(&self, state: &State, action: &Action) -> Option<State> {
        let mut next = state.clone();
        let stepped = catch_unwind(AssertUnwindSafe(|| self.take(&mut next, action)));
        match stepped {
            Ok(Some(())) => next.tidy(),
            Ok(None) => return None,
            Err(_) => next.broken = Some(Invariant::Panic),
        }
        Some(next)
    }

    /// Applies an event. Returns `None` if the event changes nothing.
    fn take(&self, state: &mut State, action: &Action) -> Option<()> {
        match action {
            Action::Deliver(letter) => {
                state.take_off(letter);
                state.arrive(letter);
            }
            Action::HoldUp(letter) => {
                state.left.stragglers -= 1;
                state.take_off(letter);
                state.stragglers.push(letter.clone());
            }
            Action::Straggle(letter) => {
                state.stragglers.retain(|other| other != letter);
                // Delivering a message that has no effect is equivalent to losing the message, and
                // that case is already explored.
                state.arrive(letter).then_some(())?;
            }
            Action::Duplicate(letter) => {
                state.left.duplicates -= 1;
                state.take_off(letter);
                state.stragglers.push(letter.clone());
                state.arrive(letter);
            }
            Action::Timeout(id) => state.time_out(*id, None),
            Action::TimeoutWhileSlow(id, slow) => {
                state.time_out(*id, Some(*slow));
                state.left.slips = 0;
            }
            Action::Flush(id) => {
                state.step(*id, |replica| {
                    replica.flush().expect("a write should be pending")
                });
            }
            Action::Crash(id) => {
                state.left.crashes -= 1;
                let saved = state.replica(*id).saved_index();
                Arc::make_mut(&mut state.known).crashed(*id, saved);
                state.step(*id, Replica::crash);
            }
            Action::Wipe(id) => {
                state.left.wipes -= 1;
                Arc::make_mut(&mut state.known).crashed(*id, 0);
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
                is_added.then_some(())?;
            }
            Action::Accept(member, joiner) => {
                let committed = state.replica(*member).raft.committed_membership();
                state.step(*joiner, |replica| replica.accept(&committed));
            }
            Action::Read(id) => {
                state.left.reads -= 1;
                let ticket = state.left.reads.into();
                Arc::make_mut(&mut state.known).read(ticket, *id);
                state.step(*id, |replica| replica.step(Input::Read(ticket)));
            }
            Action::Compact(id) => {
                state.left.compactions -= 1;
                state.step(*id, Replica::compact);
            }
            Action::Propose(id) => {
                state.left.proposals -= 1;
                let payload = Bytes::copy_from_slice(&[state.left.proposals]);
                state.propose(*id, Proposal::command(0, payload));
            }
            Action::Change(id, which) => {
                state.left.changes -= 1;
                let changes = &self.setting.changes()[*which];
                state.propose(*id, Proposal::changes(changes));
            }
        }
        Some(())
    }
}

impl State {
    /// Runs `act` on a replica and checks the invariants. Returns whether the replica sent a
    /// message.
    fn step(&mut self, id: ReplicaId, act: impl FnOnce(&mut Replica) -> Effects) -> bool {
        let (replica, fingerprint) = &mut self.replicas[Self::place(id)];
        let replica = Arc::make_mut(replica);
        let effects = act(replica);
        *fingerprint = replica.fingerprint();
        let known = Arc::make_mut(&mut self.known);
        let all = self.replicas.iter().map(|(replica, _)| &**replica);
        let stepped = known.stepped(&self.replicas[Self::place(id)].0, all, &effects);
        self.broken = stepped.err();
        let has_said = !effects.messages.is_empty();
        let new = effects.messages.into_iter().map(Envelope::new);
        self.letters.extend(new);
        has_said
    }

    /// Delivers a message. Returns whether the receiver changed its state or sent a message.
    fn arrive(&mut self, letter: &Envelope) -> bool {
        let to = letter.link().1;
        let message = letter.message().clone();
        let before = self.replicas[Self::place(to)].1;
        let has_said = self.step(to, |replica| replica.step(Input::Message(message.into())));
        has_said || self.replicas[Self::place(to)].1 != before
    }

    fn time_out(&mut self, id: ReplicaId, slow: Option<ReplicaId>) {
        let part = self.replica(id).raft.state();
        let wait = self.replica(id).wait();
        match part {
            Part::Leader => self.left.heartbeats -= 1,
            _ => self.left.timeouts -= 1,
        }
        self.now += wait;
        for (replica, fingerprint) in &mut self.replicas {
            let is_slow = slow == Some(replica.id());
            let lost = if is_slow { self.left.slips.into() } else { 0 };
            // The other replicas also observe the new time, but their timers fire later.
            *fingerprint = Arc::make_mut(replica).advance_clock(wait.saturating_sub(lost));
        }
        self.step(id, |replica| replica.step(Input::Wake));
    }

    fn propose(&mut self, id: ReplicaId, proposal: Proposal) {
        // This count increases with every proposal or change, because the remaining budgets only
        // decrease.
        let count = u64::from(u8::MAX - self.left.proposals - self.left.changes);
        self.step(id, |replica| {
            let number = (id.0 << 40) + replica.raft.config().process + count;
            replica.step(Input::Propose { number, proposal })
        });
    }
}

fn deliveries(state: &State) -> impl Iterator<Item = Action> {
    state.heads().cloned().map(Action::Deliver)
}

fn flushes(state: &State) -> impl Iterator<Item = Action> {
    let flushing = IDS
        .into_iter()
        .filter(|id| state.replica(*id).is_flushing());
    flushing.map(Action::Flush)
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
            } else if raft.state() == Part::Leader && !raft.membership().contains(new) {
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
            Setting::Elections => vec![self.started()],
            Setting::Directories => vec![self.competing()],
            Setting::Snapshots => vec![self.replaced()],
            Setting::Members => vec![self.probed()],
            Setting::Wiped => self.replacement(),
            _ => vec![self.elected()],
        };
        let left = self.bounds;
        Vec::from_iter(states.into_iter().map(|state| State { left, ..state }))
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.broken.is_some() {
            return;
        }
        let left = &state.left;
        actions.extend(deliveries(state));
        actions.extend(state.stragglers.iter().cloned().map(Action::Straggle));
        actions.extend(flushes(state));
        actions.extend(joins(state));
        if left.duplicates > 0 {
            actions.extend(state.heads().cloned().map(Action::Duplicate));
        }
        if left.stragglers > 0 {
            actions.extend(state.heads().cloned().map(Action::HoldUp));
        }
        for id in IDS.into_iter().filter(|id| !state.replica(*id).is_joining) {
            if self.may_time_out(state, id) {
                actions.push(Action::Timeout(id));
            }
            if self.may_time_out(state, id) && left.slips > 0 && state.replica(id).wait() > 0 {
                let others = IDS.into_iter().filter(|other| *other != id);
                actions.extend(others.map(|slow| Action::TimeoutWhileSlow(id, slow)));
            }
            if left.reads > 0 {
                actions.push(Action::Read(id));
            }
            if left.compactions > 0 && state.replica(id).may_compact() {
                actions.push(Action::Compact(id));
            }
            if left.crashes > 0 {
                actions.push(Action::Crash(id));
            }
            if left.wipes > 0 {
                actions.push(Action::Wipe(id));
            }
            let leads = state.replica(id).raft.state() == Part::Leader;
            if leads && left.proposals > 0 {
                actions.push(Action::Propose(id));
            }
            if leads && left.changes > 0 {
                let count = self.setting.changes().len();
                actions.extend((0..count).map(|which| Action::Change(id, which)));
            }
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        self.happens(state, &action)
    }

    fn within_boundary(&self, state: &State) -> bool {
        let is_in_first_term = |id: &ReplicaId| state.replica(*id).raft.term() <= 1;
        self.setting != Setting::Directories || IDS.iter().all(is_in_first_term)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties()
    }
}

//! The steps of a node that has not entered a cluster. They connect the protocol in `join` to the
//! replica's storage and state machine.

use littleraft_core::message::Body;
use littleraft_core::{Identity, Input, MemberId, Membership, SnapshotMeta};
use littleraft_engine::error::{JoinError, JoinRejection, StartError};
use littleraft_engine::event::Event;
use littleraft_engine::join::{Admission, Data, Joiner, Outcome};
use littleraft_engine::raw::{Kind, RawStateMachine};
use littleraft_engine::{Corruption, EngineInput, OpenLog, has_unreplicated_data, persisted_meta};
use littleraft_wal::CorruptDirectory;

use super::{Host, Node, State, Step, unix_time};
use crate::repair::{MemberFile, RepairError, Repairer};

/// What a joining replica holds until it is admitted.
pub(super) enum Local<M> {
    Open(M, OpenLog),
    /// The directory stays locked and unchanged.
    Corrupt(PendingRepair, CorruptDirectory),
}

pub(super) struct PendingRepair {
    pub(super) corruption: Corruption,
    /// The error with which the start failed, or `None` if a running replica found the corruption.
    pub(super) error: Option<StartError>,
    /// Set if a leader has already admitted the replica.
    pub(super) admission: Option<Admission>,
}

impl<M> Local<M> {
    pub(super) fn machine(&self) -> Option<&M> {
        let Self::Open(machine, _) = self else {
            return None;
        };
        Some(machine)
    }

    pub(super) fn corruption(&self) -> Option<&Corruption> {
        let Self::Corrupt(repair, _) = self else {
            return None;
        };
        Some(&repair.corruption)
    }
}

impl<M: RawStateMachine> Node<M> {
    /// Begins to join with a log that names no cluster. Fails if the data rules that out.
    pub(super) fn begin_join(
        &mut self,
        machine: M,
        log: OpenLog,
        host: &mut impl Host<M>,
    ) -> Result<Step, StartError> {
        let id = log.opened.identity.member_id();
        let joiner = self.new_joiner(id, classify(&machine, &log)?, self.member_file()?, host);
        let can_repair = self.repairer.is_some() && joiner.may_have_peers();
        match joiner.data {
            _ if joiner.may_import() => {}
            Data::Unreplicated => return Err(StartError::ExistingState),
            Data::StateOnly(_) if !can_repair => return Err(StartError::StateWithoutLog),
            _ => {}
        }
        Ok(self.become_joining(joiner, Local::Open(machine, log)))
    }

    /// Reads a corrupt directory, and begins to join with a new directory id.
    pub(super) fn inspect(&mut self, mut repair: PendingRepair, host: &mut impl Host<M>) -> Step {
        let old = match self.repairer().inspect() {
            Ok(old) => old,
            Err(why) => return Step::Abandoned(why, repair.error),
        };
        if let Some(admission) = repair.admission.take() {
            return self.quarantine(repair, &old, admission, host);
        }
        let checked = self
            .repairer()
            .check_repair(self.settings.id, &old)
            .and_then(|file| {
                let backoff = self.repairer().check_rate(&file, unix_time(host))?;
                Ok((file, backoff))
            });
        let (file, backoff) = match checked {
            Ok(checked) => checked,
            Err(why) => return Step::Abandoned(why, repair.error),
        };
        let id = MemberId::new(self.settings.id, host.random());
        let mut joiner =
            self.new_joiner(id, Data::Corrupt(file.identity.cluster), Some(file), host);
        joiner.delay(host.now().monotonic + backoff.as_nanos() as u64);
        self.status.engine_stopped(repair.corruption.stop_reason());
        self.become_joining(joiner, Local::Corrupt(repair, old))
    }

    fn become_joining(&mut self, joiner: Joiner, local: Local<M>) -> Step {
        if let Err(error) = self.settings.check_cluster(joiner.cluster()) {
            return Step::Failed(error);
        }
        self.state = State::Joining(Box::new((joiner, local)));
        Step::Continue
    }

    fn new_joiner(
        &self,
        id: MemberId,
        data: Data,
        file: Option<MemberFile>,
        host: &mut impl Host<M>,
    ) -> Joiner {
        let mut joiner = Joiner::new(
            self.settings.clone(),
            id,
            M::Kind::IS_WITNESS,
            host.random(),
            data,
        );
        if let Some(file) = file {
            let repairer = self.repairer();
            let is_repairing = file.is_repairing() && repairer.has_inner_copy();
            joiner.remember(&file.members, repairer.member_file_path(), is_repairing);
        }
        joiner
    }

    /// Handles the inputs of a joining replica, and enters the cluster if it can.
    pub(super) fn join(
        &mut self,
        mut joining: Box<(Joiner, Local<M>)>,
        inputs: impl Iterator<Item = EngineInput<M>>,
        host: &mut impl Host<M>,
    ) -> Result<Step, StartError> {
        let (joiner, now) = (&mut joining.0, host.now().monotonic);
        joiner.expire_check(now);
        inputs.for_each(|input| self.handle(joiner, now, input));
        let outcome = joiner.poll(now);
        for (address, message) in joiner.outbox.drain(..) {
            host.send(&address, message);
        }
        for warning in joiner.warnings.drain(..) {
            self.status.observer.warn(warning);
        }
        match outcome {
            Outcome::Waiting(error) => self.wait(joining, error, now),
            Outcome::Admitted(admission) => self.admitted(*joining, admission, host),
            Outcome::Founded(first) => self.found(*joining, first, host),
        }
    }

    fn handle(&mut self, joiner: &mut Joiner, now: u64, input: EngineInput<M>) {
        match input {
            EngineInput::Raft(Input::Message(message)) => {
                if let Body::JoinReply(_) = message.body {
                    self.status.emit(&Event::Reconnected(message.from.replica));
                }
                joiner.handle(now, *message);
            }
            EngineInput::Rejected(rejected) => self.status.set_rejected(rejected),
            input if input.is_request() => {
                self.requests.add(now, self.settings.timeout, input);
            }
            EngineInput::Initialize(members) => joiner.initialize(members),
            _ => {}
        }
    }

    /// Keeps waiting, unless the leader has rejected a replica that only it could admit.
    fn wait(
        &mut self,
        joining: Box<(Joiner, Local<M>)>,
        error: JoinError,
        now: u64,
    ) -> Result<Step, StartError> {
        let (joiner, local) = &*joining;
        if let JoinError::Rejected { by, reason } = error.clone() {
            if reason == JoinRejection::NotListed && local.corruption().is_some() {
                self.repairer().remove_outer_copy();
                return Ok(Step::Abandoned(RepairError::Removed, None));
            }
            if reason.is_permanent() && joiner.is_rejection_final() {
                return Err(StartError::NotAccepted { by, reason });
            }
        }
        self.status
            .set_joining(joiner.cluster(), joiner.expected_members(), &error);
        self.requests.expire(now, self.status.unavailable());
        self.state = State::Joining(joining);
        Ok(Step::Waiting(error))
    }

    /// Enters the cluster, after moving aside any data that it would conflict with.
    fn admitted(
        &mut self,
        (joiner, local): (Joiner, Local<M>),
        admission: Admission,
        host: &mut impl Host<M>,
    ) -> Result<Step, StartError> {
        match (local, joiner.data) {
            (Local::Corrupt(repair, old), _) => Ok(self.quarantine(repair, &old, admission, host)),
            (_, Data::Unreplicated) => Err(StartError::ExistingState),
            (_, Data::StateOnly(_)) if self.repairer.is_none() => Err(StartError::StateWithoutLog),
            (_, Data::StateOnly(_)) => {
                let corruption = Corruption::Log("the state has lost its log".into());
                Ok(self.begin_repair(
                    corruption,
                    Some(StartError::StateWithoutLog),
                    Some(admission),
                ))
            }
            (Local::Open(machine, log), _) => self.enter(machine, log, &admission, host),
        }
    }

    fn quarantine(
        &mut self,
        repair: PendingRepair,
        old: &CorruptDirectory,
        admission: Admission,
        host: &impl Host<M>,
    ) -> Step {
        let moved = self
            .own_member_file()
            .map_err(RepairError::from)
            .and_then(|file| {
                let file = file.unwrap_or_else(|| new_member_file(&admission));
                self.repairer()
                    .quarantine(old, &repair.corruption, file, unix_time(host))
            });
        if let Err(why) = moved {
            return Step::Abandoned(why, repair.error);
        }
        self.state = State::Opening(None, Some(admission));
        Step::Repaired
    }

    /// Creates the cluster with this first membership.
    fn found(
        &mut self,
        (joiner, local): (Joiner, Local<M>),
        mut first: Membership,
        host: &mut impl Host<M>,
    ) -> Result<Step, StartError> {
        let Local::Open(mut machine, mut log) = local else {
            unreachable!("corrupt replica should have no initial members");
        };
        if !matches!(joiner.data, Data::Restored(_)) {
            first.cluster = host.random();
            if self.settings.imports {
                log.import(&mut machine, &first)?;
            } else {
                // Fail before the cluster exists, while an import is still possible.
                log.initial_state(&machine, self.settings.max_initial_state_bytes)?;
            }
        }
        let admission = Admission {
            cluster: first.cluster,
            id: joiner.id,
            committed: SnapshotMeta {
                membership: first,
                ..SnapshotMeta::default()
            },
        };
        self.enter(machine, log, &admission, host)
    }

    /// Stores the cluster, and starts the engine.
    pub(super) fn enter(
        &mut self,
        machine: M,
        mut log: OpenLog,
        admission: &Admission,
        host: &mut impl Host<M>,
    ) -> Result<Step, StartError> {
        log.enter(admission.cluster, &admission.committed)?;
        let mut file = self.own_member_file()?;
        let own = admission.committed.membership.member(self.settings.id);
        if own.is_some_and(|own| own.member_id() != admission.id) {
            let file = file.get_or_insert_with(|| new_member_file(admission));
            if !file.is_repairing() {
                file.begin_repair("its data directory was empty".into(), unix_time(host), None);
            }
        }
        self.start(machine, log, file, host)
    }

    fn repairer(&self) -> &Repairer {
        let repairer = self.repairer.as_ref();
        repairer.expect("repairs and member files should need a repairer")
    }
}

/// Returns what a replica whose log names no cluster has on its disk.
fn classify<M: RawStateMachine>(machine: &M, log: &OpenLog) -> Result<Data, StartError> {
    let base = &log.opened.restored.base;
    if base.position.index > 0 {
        return Ok(Data::Restored(base.membership.clone()));
    }
    let (state, _) = persisted_meta(machine, base)?;
    let state = Some(&state).filter(|state| state.position.index > 0);
    Ok(match state.or(log.opened.snapshots.last()) {
        Some(state) => Data::StateOnly(state.membership.cluster),
        None if has_unreplicated_data(machine)? => Data::Unreplicated,
        None => Data::Empty,
    })
}

fn new_member_file(admission: &Admission) -> MemberFile {
    let identity = Identity {
        cluster: admission.cluster,
        replica: admission.id.replica,
        directory_id: admission.id.directory_id,
    };
    MemberFile::new(identity, admission.committed.membership.clone())
}

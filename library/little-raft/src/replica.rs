//! The user's handle of a running replica.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use little_raft_core::{
    Codec, ConfigError, EntryKind, Input, Member, Membership, ReplicaId, Timing,
};

use crate::clock;
use crate::engine::{
    ChangeRequest, EngineInput, SessionCommand, Submission, TransferRequest, Waiter,
};
use crate::error::{
    MembersError, ProposeError, ReadError, SnapshotError, StopReason, TransferError,
};
use crate::members::MemberChange;
use crate::pending::{Answer, Pending};
use crate::proposal::{Command, Committed, ProposeOptions};
use crate::read::{Look, Stale};
use crate::runtime::Runtime;
use crate::session::Session;
use crate::state_machine::StateMachine;
use crate::status::{Status, StatusWatch, WatchEnded};
use crate::stopwatch::Stopwatch;

/// The most bytes of a question to the leader. It travels with heartbeats, and must not hold them up.
const QUESTION_BYTES_MAX: usize = 16 << 10;

/// A running replica of a state machine `M`. Cheap to clone; all clones are the same replica.
///
/// It stops when [`stop`](Self::stop) is called or its last clone is dropped. Dropping does not wait for the end. So call `stop`
/// and wait if its directory or its address is needed again, or at the end of a program, for the others' sake.
pub struct Replica<M: StateMachine> {
    handle: Arc<Handle<M>>,
}

struct Handle<M: StateMachine> {
    runtime: Arc<Runtime<M>>,
    command_bytes_max: usize,
    cluster_id: u64,
    /// Members are reached at addresses of the form `host:port`.
    has_hosts: bool,
}

impl<M: StateMachine> Replica<M> {
    /// Proposes a command, on any replica: it is forwarded to the leader. Ends with what the state machine answered
    /// here, once the command is durable on a majority and applied here.
    ///
    /// The command is applied once, also if the leader dies meanwhile: this replica then proposes it again, if the log shows that it
    /// was lost. Commands that are proposed on one replica are applied in the order of the calls.
    ///
    /// The wait ends after the builder's [`timeout`](crate::Builder::timeout) at the latest: with
    /// [`NoLeader`](ProposeError::NoLeader) if no leader can have the command, and else as [`Unknown`](ProposeError::Unknown).
    pub fn propose(&self, command: impl Command) -> Pending<M::Response, ProposeError> {
        let (answer, pending) = Answer::new();
        self.give(Submission::command(command.into_bytes(), answer));
        pending
    }

    /// Proposes a command as [`propose`](Self::propose) does, and returns a stopwatch with it. That tells where the time of this one
    /// command went, for a trace or a log of slow commands. [`Event::Stage`](crate::event::Event::Stage) tells it for all commands.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let replica = leader()?;
    /// let (applied, stopwatch) = replica.propose_timed("+");
    /// applied.wait()?;
    /// let times = stopwatch.times();
    /// println!("on this disk after {:?}, and on a majority after {:?}", times.flushed, times.committed);
    /// # assert!(times.committed.is_some());
    /// # Ok(())
    /// # }
    /// ```
    pub fn propose_timed(
        &self,
        command: impl Command,
    ) -> (Pending<M::Response, ProposeError>, Stopwatch) {
        let stopwatch = Stopwatch::start(clock::monotonic());
        let (answer, pending) = Answer::new();
        let mut proposal = Submission::command(command.into_bytes(), answer);
        proposal.stopwatch = Some(stopwatch.clone());
        self.give(proposal);
        (pending, stopwatch)
    }

    /// Proposes a command with options: in one term only, within a time, once however often it is tried. Ends with its
    /// response and its index.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let replica = leader()?;
    /// use little_raft::ProposeOptions;
    ///
    /// let term = replica.status().term;
    /// let only_now = ProposeOptions::new().in_term(term);
    /// let counted = replica.propose_with("while the same leader leads", only_now).wait()?;
    /// println!("{} bytes at index {}", counted.response, counted.index);
    /// let before = ProposeOptions::new().in_term(term - 1);
    /// let refused = replica.propose_with("too late", before).wait();
    /// assert!(refused.is_err_and(|error| !error.is_unknown()));
    /// # Ok(())
    /// # }
    /// ```
    pub fn propose_with(
        &self,
        command: impl Command,
        options: ProposeOptions,
    ) -> Pending<Committed<M::Response>, ProposeError> {
        let (answer, pending) = Answer::new();
        let (kind, waiter) = (EntryKind::Command, Waiter::Committed(answer));
        self.give_with(kind, command.into_bytes(), options, waiter);
        pending
    }

    /// Proposes several commands as one: all are applied, one after the other with nothing between them, or none is.
    /// Ends with their responses, in order.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let replica = leader()?;
    /// let options = little_raft::ProposeOptions::new();
    /// let totals = replica.propose_together(["+", "++"], options).wait()?;
    /// assert_eq!(totals.response, [1, 3]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn propose_together<C: Command>(
        &self,
        commands: impl IntoIterator<Item = C>,
        options: ProposeOptions,
    ) -> Pending<Committed<Vec<M::Response>>, ProposeError> {
        let (answer, pending) = Answer::new();
        let commands: Vec<Bytes> = commands.into_iter().map(C::into_bytes).collect();
        let (kind, waiter) = (EntryKind::Commands, Waiter::Responses(answer));
        self.give_with(kind, commands.to_bytes(), options, waiter);
        pending
    }

    /// Registers a session with the group, under which retried commands are applied once; see [`Session`]. If the
    /// outcome is unknown, register another: the group forgets those that nobody uses.
    pub fn register_session(&self) -> Pending<Session, ProposeError> {
        let (answer, pending) = Answer::new();
        let waiter = Waiter::Session(answer);
        if M::response_codec().is_none() {
            waiter.fail(ProposeError::NoSessions);
        } else {
            let payload = SessionCommand::Register.to_bytes();
            let proposal = Submission::new(EntryKind::Session, payload, waiter);
            self.handle.runtime.input(EngineInput::Propose(proposal));
        }
        pending
    }

    fn give_with(
        &self,
        kind: EntryKind,
        payload: Bytes,
        options: ProposeOptions,
        waiter: Waiter<M::Response>,
    ) {
        let ProposeOptions { term, within, once } = options;
        let (kind, payload) = match once {
            Some(_) if M::response_codec().is_none() => {
                return waiter.fail(ProposeError::NoSessions);
            }
            Some(once) => {
                let command = SessionCommand::Once(once, kind, payload);
                (EntryKind::Session, command.to_bytes())
            }
            None => (kind, payload),
        };
        let mut proposal = Submission::new(kind, payload, waiter);
        (proposal.term, proposal.within) = (term, within);
        self.give(proposal);
    }

    fn give(&self, proposal: Submission<M::Response>) {
        let (bytes, bytes_max) = (proposal.payload.len(), self.handle.command_bytes_max);
        if bytes > bytes_max {
            let error = ProposeError::TooLarge { bytes, bytes_max };
            proposal.waiter.fail(error);
        } else {
            self.handle.runtime.input(EngineInput::Propose(proposal));
        }
    }

    /// Reads the state machine, linearizably, on any replica: `look` sees the effect of every command that was
    /// answered anywhere before this call. Costs the leader one round of heartbeats, shared by all waiting reads.
    ///
    /// `look` runs between two batches of commands and holds them up: be quick, and wait in it for no replica.
    pub fn read<T: Send + 'static>(
        &self,
        look: impl FnOnce(&M) -> T + Send + 'static,
    ) -> Pending<T, ReadError> {
        let (answer, pending) = Answer::new();
        let look = |machine: &M, _| look(machine);
        let task = Box::new(Look { look, answer });
        self.handle.runtime.input(EngineInput::Read(task));
        pending
    }

    /// Ends once the state machine here has applied all that was answered anywhere before this call: for machines
    /// that can be looked at from outside.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let replica = leader()?;
    /// replica.read_barrier().wait()?;
    /// // Whoever looks into the machine's database now finds all of that.
    /// # Ok(())
    /// # }
    /// ```
    pub fn read_barrier(&self) -> Pending<(), ReadError> {
        self.read(|_| ())
    }

    /// Reads the state machine once all up to `index` is applied here, without asking anybody: on any replica, whoever
    /// reads sees what this index stands for. The [`applied`](Status::applied) of the replica that answered a write is
    /// such an index, and so is the position that the state machine was given with the command.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let replica = leader()?;
    /// let total = replica.propose("+++").wait()?;
    /// let token = replica.status().applied; // for whoever is to see this, on any replica
    /// let seen = replica.read_at_least(token, |counter| counter.0).wait()?;
    /// assert!(seen >= total);
    /// # Ok(())
    /// # }
    /// ```
    pub fn read_at_least<T: Send + 'static>(
        &self,
        index: u64,
        look: impl FnOnce(&M) -> T + Send + 'static,
    ) -> Pending<T, ReadError> {
        let (answer, pending) = Answer::new();
        let look = |machine: &M, _| look(machine);
        let task = Box::new(Look { look, answer });
        self.handle
            .runtime
            .input(EngineInput::ReadAtLeast(index, task));
        pending
    }

    /// Reads the state machine as it is here, without asking anybody: perhaps out of date, but also without a leader.
    /// The answer says of when it is. This waits for nothing but the state machine, and has no time limit.
    ///
    /// After a start, the state may be older than what this replica has shown before: its log is still being applied. If that
    /// matters, wait for one [`read_barrier`](Self::read_barrier) first.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let replica = leader()?;
    /// let stale = replica.read_stale(|counter| counter.0).wait()?;
    /// println!("{} at index {}", stale.value, stale.applied);
    /// println!("last in contact with the group {:?} ago", stale.out_of_contact);
    /// # assert_eq!(stale.value, 0);
    /// # Ok(())
    /// # }
    /// ```
    pub fn read_stale<T: Send + 'static>(
        &self,
        look: impl FnOnce(&M) -> T + Send + 'static,
    ) -> Pending<Stale<T>, ReadError> {
        let (answer, pending) = Answer::new();
        let out_of_contact = self.handle.runtime.status.out_of_contact();
        let look = move |machine: &M, applied| Stale {
            value: look(machine),
            applied,
            out_of_contact,
        };
        let task = Box::new(Look { look, answer });
        self.handle.runtime.serve_read(task);
        pending
    }

    /// Asks the leader's state machine a question, on any replica, without an entry in the log. Ends with what
    /// [`StateMachine::answer`] says there. The leader answers only after a majority has confirmed, since the question came, that it
    /// still leads; that costs one round of heartbeats for all who wait.
    ///
    /// This is for what only the leader knows, and what may be lost with it. A question has at most 16 KiB. The machine may hear it
    /// more than once.
    ///
    /// ```
    /// use std::io::{self, Read};
    ///
    /// use little_raft::{Bytes, Entry, Replica, StateMachine};
    /// use little_raft::builtin::MemoryCluster;
    /// use little_raft::state_machine::Question;
    /// use little_raft::builtin::MemoryStorage;
    ///
    /// struct Clock;
    ///
    /// impl StateMachine for Clock {
    /// #   type Response = ();
    /// #   type Snapshot = Vec<u8>;
    /// #   fn apply(&mut self, _: Entry<'_>) {}
    /// #   fn snapshot(&self) -> io::Result<Vec<u8>> { Ok(Vec::new()) }
    /// #   fn restore(&mut self, _: &mut dyn Read) -> io::Result<()> { Ok(()) }
    ///     fn answer(&self, question: &Question) -> Bytes {
    ///         format!("it is {} in term {}", question.time, question.term).into()
    ///     }
    /// }
    ///
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let replica = Replica::builder(1)
    ///     .members([(1, "")])
    ///     .storage(MemoryStorage::new())
    ///     .cluster(MemoryCluster::new().link(1))
    ///     .start(Clock)?;
    /// replica.read_barrier().wait()?; // now there is a leader
    /// let time = replica.ask_leader("what time is it?").wait()?;
    /// assert!(time.ends_with(b" in term 1"));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// If no leader answers within the builder's [`timeout`](crate::Builder::timeout). A question to a lost leader is asked again.
    pub fn ask_leader(&self, question: impl Command) -> Pending<Bytes, ReadError> {
        let (answer, pending) = Answer::new();
        let question = question.into_bytes();
        let (bytes, bytes_max) = (question.len(), QUESTION_BYTES_MAX);
        match bytes > bytes_max {
            true => answer.send(Err(ReadError::TooLong { bytes, bytes_max })),
            false => self
                .handle
                .runtime
                .input(EngineInput::Ask(question, answer)),
        }
        pending
    }

    /// Takes a snapshot of all that is applied here, and ends with its index once it is durable. The log before it can go then. This
    /// replica does the same by itself as its log grows: see [`Builder::snapshot_bytes`](crate::Builder::snapshot_bytes).
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let replica = leader()?;
    /// replica.propose("+1").wait()?;
    /// let index = replica.take_snapshot().wait()?;
    /// assert!(index >= 2); // before the command, there is an entry of the library
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// If it can't be taken or stored, or the machine is durable by itself.
    pub fn take_snapshot(&self) -> Pending<u64, SnapshotError> {
        let (answer, pending) = Answer::new();
        self.handle.runtime.take_snapshot(answer);
        pending
    }

    /// The replica's id.
    pub fn id(&self) -> ReplicaId {
        self.status().id
    }

    /// The replica's status.
    pub fn status(&self) -> Status {
        self.handle.runtime.status.get()
    }

    /// The group's time, in nanoseconds since 1970: about the [`Entry::time`](crate::Entry::time) that a command would get if it was
    /// proposed now.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let replica = leader()?;
    /// let own = std::time::SystemTime::UNIX_EPOCH.elapsed()?.as_nanos() as u64;
    /// let apart = replica.time().abs_diff(own);
    /// assert!(apart < 60_000_000_000, "only if wall clocks jump");
    /// # Ok(())
    /// # }
    /// ```
    pub fn time(&self) -> u64 {
        self.handle.runtime.status.time()
    }

    /// The group's members, as far as this replica knows.
    pub fn members(&self) -> Arc<[Member]> {
        self.status().members
    }

    /// Watches changes of leadership and membership, and the end.
    pub fn watch_status(&self) -> StatusWatch {
        self.handle.runtime.status.watch()
    }

    /// Ends with the first status that fulfils this condition. The condition is looked at whenever this replica has done something,
    /// on one of its own threads: so it must be quick, and must not panic.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/three.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let replicas = three(&MemoryCluster::new());
    /// let led = replicas[0].status_when(|status| status.leader.is_some()).wait()?;
    /// println!("{:?} leads", led.leader);
    /// // Both followers have all that the leader has.
    /// let is_safe = |status: &Status| {
    ///     let have_all = status.followers.iter().filter(|it| it.durable == status.last);
    ///     have_all.count() == 2
    /// };
    /// # let leader = replicas.iter().find(|it| Some(it.id()) == led.leader).unwrap();
    /// leader.status_when(is_safe).wait()?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// If the replica stops before.
    pub fn status_when(
        &self,
        is_met: impl FnMut(&Status) -> bool + Send + 'static,
    ) -> Pending<Status, WatchEnded> {
        self.handle.runtime.status.when(is_met)
    }

    /// Why it has stopped; `None` while it runs. A program should end with an error if this
    /// [is a failure](StopReason::is_failure).
    pub fn stopped(&self) -> Option<StopReason> {
        self.handle.runtime.status.stop_reason()
    }

    /// Uses these timeouts from now on. All replicas should have the same.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let replica = leader()?;
    /// use std::time::Duration;
    ///
    /// use little_raft::Timing;
    ///
    /// let far_apart = Timing {
    ///     heartbeat: Duration::from_millis(300),
    ///     election: Duration::from_secs(2),
    /// };
    /// replica.set_timing(far_apart)?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// When they can't work together; nothing changes then.
    pub fn set_timing(&self, timing: Timing) -> Result<(), ConfigError> {
        timing.check()?;
        let input = Input::SetTiming(timing);
        self.handle.runtime.input(EngineInput::Raft(input));
        Ok(())
    }

    /// Transfers leadership to `to`, or to the voter whose log is furthest, and ends with the next leader. Only the leader can
    /// do it. Proposals wait meanwhile. After two election timeouts it ends as [`NotTaken`](TransferError::NotTaken).
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/three.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let replicas = three(&MemoryCluster::new());
    /// let preferred = ReplicaId(2);
    /// let hands_over = |it: &Replica<Counter>| it.transfer_leadership(Some(preferred)).wait().is_ok();
    /// while !replicas.iter().any(hands_over) {
    ///     thread::sleep(Duration::from_millis(50)); // nobody leads yet, or it was too slow
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// When this replica does not lead (the error names who does, if that is known), or `to` or nobody else can lead: then
    /// nothing was begun. And if nobody took over.
    pub fn transfer_leadership(&self, to: Option<ReplicaId>) -> Pending<ReplicaId, TransferError> {
        let (answer, pending) = Answer::new();
        match self.status().check_transfer(to) {
            Ok(()) => {
                let request = TransferRequest { to, answer };
                let input = EngineInput::TransferLeadership(request);
                self.handle.runtime.input(input);
            }
            Err(error) => answer.send(Err(error)),
        }
        pending
    }

    /// Changes who belongs to the group, on any replica: see [`MemberChange`]. Ends with the membership as it is once the
    /// change is committed and complete, and those who were added as voters vote.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/three.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let replicas = three(&MemoryCluster::new());
    /// let change = MemberChange::new().remove(3);
    /// let members = replicas[0].change_members(change).wait()?;
    /// assert_eq!(members.members.len(), 2);
    /// while replicas[2].stopped() != Some(StopReason::Removed) {
    ///     thread::sleep(Duration::from_millis(10)); // it asks, and is told
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn change_members(&self, change: MemberChange) -> Pending<Membership, MembersError> {
        let (answer, pending) = Answer::new();
        if let Err(error) = change.check(self.handle.has_hosts) {
            answer.send(Err(error));
            return pending;
        }
        let MemberChange {
            changes,
            expecting,
            within,
            awaits_voters,
        } = change;
        let request = ChangeRequest {
            changes,
            expecting,
            within,
            awaits_voters,
            answer,
        };
        let input = EngineInput::ChangeMembers(Box::new(request));
        self.handle.runtime.input(input);
        pending
    }

    /// The cluster's identity, for replicas that [join](crate::Builder::join) it.
    pub fn cluster_id(&self) -> u64 {
        self.handle.cluster_id
    }

    /// Stops in order. A leader transfers leadership first, and waits half a second at most for that. The commands that the state
    /// machine was given are applied and answered; other operations end as stopped or unknown. The log is flushed. This ends once the directory and
    /// the address are free: then the replica can be started again.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let replica = leader()?;
    /// replica.stop().wait()?; // or `.await`
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// When something had broken before, or did meanwhile: the reason why the replica stopped.
    pub fn stop(&self) -> Pending<(), StopReason> {
        self.handle.runtime.stop()
    }

    /// The largest command that can be proposed, in bytes.
    pub fn command_bytes_max(&self) -> usize {
        self.handle.command_bytes_max
    }

    /// Answers programs outside of the group from now on, as long as somebody holds this replica.
    #[cfg(feature = "net")]
    pub(crate) fn answer_callers(
        &self,
        answer: fn(&dyn Fn() -> Option<Self>, Bytes) -> Option<Bytes>,
    ) {
        let handle = Arc::downgrade(&self.handle);
        let replica = move || handle.upgrade().map(|handle| Self { handle });
        let answer = Box::new(move |request| answer(&replica, request));
        self.handle.runtime.answer_callers(answer);
    }

    /// The parts that its threads share.
    pub(crate) fn runtime(&self) -> &Arc<Runtime<M>> {
        &self.handle.runtime
    }

    pub(crate) fn new(
        runtime: Arc<Runtime<M>>,
        command_bytes_max: usize,
        cluster_id: u64,
        has_hosts: bool,
    ) -> Self {
        Self {
            handle: Arc::new(Handle {
                runtime,
                command_bytes_max,
                cluster_id,
                has_hosts,
            }),
        }
    }
}

impl<M: StateMachine> Clone for Replica<M> {
    fn clone(&self) -> Self {
        Self {
            handle: self.handle.clone(),
        }
    }
}

impl<M: StateMachine> fmt::Debug for Replica<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Replica").field(&self.status()).finish()
    }
}

impl<M: StateMachine> Drop for Handle<M> {
    fn drop(&mut self) {
        drop(self.runtime.stop());
    }
}

//! The user's handle of a running replica.

use std::borrow::Cow;
use std::fmt;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use little_raft_core::{Codec, EntryKind, Membership, ReplicaId, Timing};

use crate::lifecycle::Lifecycle;
use crate::members::MemberChange;
use crate::runtime::Runtime;
use crate::shared_status::Status;
use little_raft_engine::error::{MembersError, ProposeError, ReadError, StopReason, TransferError};
use little_raft_engine::pending::{Answer, Pending};
use little_raft_engine::proposal::{Committed, ProposeOptions};
use little_raft_engine::raw::{InMemory, RawStateMachine};
use little_raft_engine::read::{Look, Stale};
use little_raft_engine::session::{Once, Session};
use little_raft_engine::stopwatch::Stopwatch;
use little_raft_engine::{
    ChangeRequest, EngineInput, SessionCommand, Submission, TransferRequest, Waiter,
};

/// The most bytes of a question to the leader. It travels with heartbeats, and must not hold them up.
const QUESTION_BYTES_MAX: usize = 16 << 10;

/// A running replica of a state machine `M`. Cheap to clone; all clones are the same replica.
/// They stay valid across a [repair](crate::Builder::healing).
///
/// It stops when [`stop`](Self::stop) is called or its last clone is dropped. Dropping does not wait for the end. So call `stop`
/// and wait if its directory or its address is needed again, or at the end of a program, for the others' sake.
pub struct Replica<M: RawStateMachine> {
    handle: Arc<Handle<M>>,
}

/// A reference to a replica that does not keep it running.
pub(crate) struct WeakReplica<M: RawStateMachine>(Weak<Handle<M>>);

impl<M: RawStateMachine> WeakReplica<M> {
    pub(crate) fn upgrade(&self) -> Option<Replica<M>> {
        self.0.upgrade().map(|handle| Replica { handle })
    }
}

struct Handle<M: RawStateMachine> {
    lifecycle: Arc<Lifecycle<M>>,
    command_bytes_max: usize,
    /// Members are reached at addresses of the form `host:port`.
    has_hosts: bool,
}

impl<M: RawStateMachine> Replica<M> {
    /// Proposes a command, and returns its response once it is committed and applied here.
    ///
    /// Any replica accepts proposals and forwards them to the leader. A command is applied exactly
    /// once, even across a failover, and the commands of one replica are applied in call order.
    ///
    /// # Errors
    /// After [`ProposeError::Unknown`], the command may or may not be applied. After any other
    /// error, it is definitely not applied.
    pub fn propose(&self, command: M::Command) -> Pending<M::Response, ProposeError> {
        let (answer, pending) = Answer::new();
        self.submit(
            &command,
            ProposeOptions::new(),
            Waiter::Response(answer),
            None,
        );
        pending
    }

    /// Proposes a command with its own timeout, term or session, and also returns its log index.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let replica = leader()?;
    /// use std::time::Duration;
    ///
    /// use little_raft::request::ProposeOptions;
    ///
    /// let options = ProposeOptions::new().within(Duration::from_secs(30));
    /// let committed = replica.propose_with(1, options).wait()?;
    /// println!("counted to {} at index {}", committed.response, committed.index);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`propose`](Self::propose).
    pub fn propose_with(
        &self,
        command: M::Command,
        options: ProposeOptions,
    ) -> Pending<Committed<M::Response>, ProposeError> {
        let (answer, pending) = Answer::new();
        self.submit(&command, options, Waiter::Committed(answer), None);
        pending
    }

    /// Proposes a command, and measures how long it spends in each stage.
    #[cfg(feature = "internals")]
    pub fn propose_timed(
        &self,
        command: M::Command,
    ) -> (Pending<M::Response, ProposeError>, Stopwatch) {
        let stopwatch = Stopwatch::start(crate::clock::monotonic());
        let (answer, pending) = Answer::new();
        let waiter = Waiter::Response(answer);
        self.submit(
            &command,
            ProposeOptions::new(),
            waiter,
            Some(stopwatch.clone()),
        );
        (pending, stopwatch)
    }

    fn submit(
        &self,
        command: &M::Command,
        options: ProposeOptions,
        waiter: Waiter<M::Response>,
        stopwatch: Option<Stopwatch>,
    ) {
        match self.encode(command, options.once) {
            Ok((kind, payload)) => {
                let mut proposal = Submission::new(kind, payload, waiter);
                (proposal.term, proposal.within) = (options.term, options.within);
                proposal.stopwatch = stopwatch;
                self.runtime().input(EngineInput::Propose(proposal));
            }
            Err(error) => waiter.fail(error),
        }
    }

    /// Returns the entry for a command.
    fn encode(
        &self,
        command: &M::Command,
        once: Option<Once>,
    ) -> Result<(EntryKind, Bytes), ProposeError> {
        let invalid =
            |error: std::io::Error| ProposeError::InvalidCommand(error.to_string().into());
        let payload = (M::COMMAND_ENCODING.encode)(command).map_err(invalid)?;
        // A committed command that no replica can decode would block the whole cluster.
        (M::COMMAND_ENCODING.decode)(&payload).map_err(invalid)?;
        let (kind, payload) = match once {
            Some(_) if M::RESPONSE_ENCODING.is_none() => return Err(ProposeError::NoSessions),
            Some(once) => (
                EntryKind::Session,
                SessionCommand::Once(once, payload).to_bytes(),
            ),
            None => (EntryKind::Command, payload),
        };
        let (bytes, bytes_max) = (payload.len(), self.handle.command_bytes_max);
        if bytes > bytes_max {
            return Err(ProposeError::TooLarge { bytes, bytes_max });
        }
        Ok((kind, payload))
    }

    /// Registers a session with the group, under which retried commands are applied once; see [`Session`]. If the
    /// outcome is unknown, register another: the group forgets those that nobody uses.
    pub fn register_session(&self) -> Pending<Session, ProposeError> {
        let (answer, pending) = Answer::new();
        let waiter = Waiter::Session(answer);
        if M::RESPONSE_ENCODING.is_none() {
            waiter.fail(ProposeError::NoSessions);
        } else {
            let payload = SessionCommand::Register.to_bytes();
            let proposal = Submission::new(EntryKind::Session, payload, waiter);
            self.runtime().input(EngineInput::Propose(proposal));
        }
        pending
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
        self.runtime().input(EngineInput::Read(task));
        pending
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
        self.runtime().input(EngineInput::ReadAtLeast(index, task));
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
        let out_of_contact = self.runtime().status.out_of_contact();
        let look = move |machine: &M, applied| Stale {
            value: look(machine),
            applied,
            out_of_contact,
        };
        let task = Box::new(Look { look, answer });
        self.runtime().serve_read(task);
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
    /// use little_raft::{Bytes, Entry, Replica, RawStateMachine};
    /// use little_raft::builtin::MemoryCluster;
    /// use little_raft::raw::Question;
    /// use little_raft::builtin::MemoryStorage;
    ///
    /// struct Clock;
    ///
    /// impl RawStateMachine for Clock {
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
    pub fn ask_leader(&self, question: impl Into<Bytes>) -> Pending<Bytes, ReadError> {
        let (answer, pending) = Answer::new();
        let question = question.into();
        let (bytes, bytes_max) = (question.len(), QUESTION_BYTES_MAX);
        match bytes > bytes_max {
            true => answer.send(Err(ReadError::TooLong { bytes, bytes_max })),
            false => self.runtime().input(EngineInput::Ask(question, answer)),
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
    /// If it can't be taken or stored.
    pub fn take_snapshot(&self) -> Pending<u64, ReadError>
    where
        M: RawStateMachine<Kind = InMemory>,
    {
        let (answer, pending) = Answer::new();
        self.runtime().take_snapshot(answer);
        pending
    }

    /// The replica's id.
    pub fn id(&self) -> ReplicaId {
        self.status().id
    }

    /// The replica's status.
    pub fn status(&self) -> Status {
        self.runtime().status.get()
    }

    /// Returns the first status that satisfies `condition`, starting with the current one.
    ///
    /// The condition runs on the replica's own threads, so it must be quick and must not panic. To
    /// follow all changes, wait for a higher [`revision`](Status::revision) in a loop.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let replica = builder().start(Counter::default)?;
    /// let status = replica.status_when(|status| status.leader.is_some()).wait()?;
    /// println!("the leader is {:?}", status.leader);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// If the replica stops and its final status does not satisfy the condition either.
    pub fn status_when(
        &self,
        mut condition: impl FnMut(&Status) -> bool + Send + 'static,
    ) -> Pending<Status, StopReason> {
        let find = move |status: &Status| condition(status).then(|| status.clone());
        self.runtime().status.when(find)
    }

    /// Changes the heartbeat and election timeouts of the whole cluster, including future members.
    /// The setting is stored in the log, and overrides [`Builder::timing`](crate::Builder::timing).
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let replica = leader()?;
    /// use std::time::Duration;
    ///
    /// use little_raft::config::Timing;
    ///
    /// let cross_region = Timing {
    ///     heartbeat: Duration::from_millis(300),
    ///     election: Duration::from_secs(2),
    /// };
    /// replica.set_timing(cross_region).wait()?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// If the timeouts are invalid, and as for [`change_members`](Self::change_members).
    pub fn set_timing(&self, timing: Timing) -> Pending<Membership, MembersError> {
        self.change_members(MemberChange::new().set_timing(timing))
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
                self.runtime().input(input);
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
        self.runtime().input(input);
        pending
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
    /// The stop reason, if the replica has failed. A repair in progress is interrupted, and its
    /// cause is returned.
    pub fn stop(&self) -> Pending<(), StopReason> {
        self.handle.lifecycle.stop()
    }

    /// Starts a repair of the state, or stops the replica, if `find` describes corruption.
    ///
    /// `find` runs on the apply thread and inspects the current state machine, so a late report
    /// about its predecessor has no effect.
    #[cfg(feature = "internals")]
    pub fn report_damage(&self, find: impl FnOnce(&M) -> Option<String> + Send + 'static) {
        self.runtime().report_damage(find);
    }

    /// Whether requests are currently rejected because of a repair. A change raises
    /// [`Status::revision`].
    #[cfg(feature = "internals")]
    pub fn is_repairing(&self) -> bool {
        self.runtime().status.is_repairing()
    }

    /// Answers programs outside of the group from now on, as long as somebody holds this replica.
    pub(crate) fn answer_callers(
        &self,
        answer: fn(&dyn Fn() -> Option<Self>, Bytes) -> Option<Bytes>,
    ) {
        let weak = self.downgrade();
        let replica = move || weak.upgrade();
        let answer = Box::new(move |request| answer(&replica, request));
        self.runtime().answer_callers(answer);
    }

    /// The size limit of an encoded command, in bytes.
    pub(crate) fn command_bytes_max(&self) -> usize {
        self.handle.command_bytes_max
    }

    /// Returns the current runtime, which a repair replaces.
    pub(crate) fn runtime(&self) -> Cow<'_, Arc<Runtime<M>>> {
        self.handle.lifecycle.runtime()
    }

    pub(crate) fn downgrade(&self) -> WeakReplica<M> {
        WeakReplica(Arc::downgrade(&self.handle))
    }

    pub(crate) fn new(
        lifecycle: Arc<Lifecycle<M>>,
        command_bytes_max: usize,
        has_hosts: bool,
    ) -> Self {
        Self {
            handle: Arc::new(Handle {
                lifecycle,
                command_bytes_max,
                has_hosts,
            }),
        }
    }
}

impl<M: RawStateMachine> Clone for Replica<M> {
    fn clone(&self) -> Self {
        Self {
            handle: self.handle.clone(),
        }
    }
}

impl<M: RawStateMachine> fmt::Debug for Replica<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Replica").field(&self.status()).finish()
    }
}

impl<M: RawStateMachine> Drop for Handle<M> {
    fn drop(&mut self) {
        drop(self.lifecycle.stop());
    }
}

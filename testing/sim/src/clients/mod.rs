//! Simulated clients, which send requests to replicas and verify the responses.

mod history;
pub(crate) mod reads;
pub(crate) mod submission;

use std::collections::BTreeMap;
use std::time::Duration;

use littleraft::error::{ProposeError, ReadError, Unavailable, UnknownCause};
use littleraft::raw::{Bytes, RawStateMachine};
use littleraft::request::{Applied, ProposeOptions, RequestId, Session};
use littleraft::{Pending, Replica};
use littleraft_core::Codec;
use littleraft_testing::internal::random::Random;

use self::history::History;
use self::reads::Read;
use self::submission::{Submission, check_order};
use crate::report::Violation;
use crate::state_machine::Simulated;
use crate::state_machine::ledger::SharedLedger;
use crate::state_machine::probe::{Probe, padded, tagged};

/// The leader query, which the state machine answers with its applied index.
pub(crate) const QUERY: &str = "applied index";
/// The largest session limit in runs that exercise session eviction.
const SMALL_SESSION_LIMIT: usize = 3;

/// Picks the cluster's session limit, which is either large or very small.
pub(crate) fn max_sessions(random: &mut Random) -> usize {
    if random.chance_permille(500) {
        4_096
    } else {
        random.between(1, SMALL_SESSION_LIMIT as u64) as usize
    }
}

/// A command in a session, which may be submitted several times.
#[derive(Clone)]
pub(crate) struct SessionRequest {
    tag: u64,
    id: RequestId,
    command: Bytes,
}

/// A pending client operation.
pub(crate) enum Operation<M: RawStateMachine> {
    Command {
        tag: u64,
        /// The only term in which the command may be applied.
        term: Option<u64>,
        pending: Pending<Applied<M::Response>, ProposeError>,
    },
    SessionCommand {
        request: SessionRequest,
        submission: Submission,
        pending: Pending<Applied<M::Response>, ProposeError>,
    },
    Register(Pending<Session, ProposeError>),
    /// A linearizable read, with its start time and the highest commit index at that time.
    Linearizable {
        invoked_at: u64,
        committed: u64,
        pending: Pending<u64, ReadError>,
    },
    /// A leader query, with the highest commit index at the time it was sent.
    Query(u64, Pending<Bytes, ReadError>),
    Read(Read),
}

/// The pending operations of all clients, and the results so far.
pub(crate) struct Clients<M: RawStateMachine> {
    pub(crate) pending: Vec<Operation<M>>,
    ledger: SharedLedger,
    pub(crate) history: History,
    next_tag: u64,
    /// The highest index of any acknowledged command.
    max_acknowledged: u64,
    /// The highest index that any replica has committed.
    pub(crate) committed: u64,
    /// Commands that were reported as not applied.
    not_applied: Vec<u64>,
    /// The commands without a session, by tag.
    submissions: BTreeMap<u64, Submission>,
    /// Failed requests whose errors have not been checked yet.
    pub(crate) errors: Vec<(Submission, ProposeError)>,
    session: Option<Session>,
    /// The cluster's session limit.
    pub(crate) max_sessions: usize,
    /// Commands with an unknown outcome, to be retried.
    retry_queue: Vec<SessionRequest>,
    /// The session commands that the client has acknowledged, by tag.
    acknowledged: BTreeMap<u64, SessionRequest>,
    pub(crate) counts: Counts,
    /// The number of bytes by which commands are enlarged.
    pub(crate) padding: usize,
    /// Coverage points reached.
    pub(crate) reached: Vec<&'static str>,
}

/// Operation counts by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) applied: u64,
    pub(crate) not_applied: u64,
    /// Rejections caused by backpressure, a subset of `not_applied`.
    pub(crate) busy: u64,
    pub(crate) unknown: u64,
    /// The number of commands whose outcome is unknown because a snapshot was installed. These
    /// commands are also counted in `unknown`.
    pub(crate) unknown_after_snapshot: u64,
    pub(crate) reads: u64,
    pub(crate) retries: u64,
}

impl<M: Simulated> Clients<M> {
    pub(crate) fn new(ledger: SharedLedger, max_sessions: usize) -> Self {
        Self {
            pending: Vec::new(),
            ledger,
            history: History::default(),
            next_tag: 1,
            max_acknowledged: 0,
            committed: 0,
            not_applied: Vec::new(),
            submissions: BTreeMap::new(),
            errors: Vec::new(),
            session: None,
            max_sessions,
            retry_queue: Vec::new(),
            acknowledged: BTreeMap::new(),
            counts: Counts::default(),
            padding: 0,
            reached: Vec::new(),
        }
    }

    /// Sends a random request to the replica described by `submission`.
    pub(crate) fn send_request(
        &mut self,
        replica: &Replica<Probe<M>>,
        random: &mut Random,
        submission: Submission,
        workload: &mut dyn FnMut(&mut Random) -> Vec<u8>,
    ) {
        let has_sessions = M::RESPONSE_ENCODING.is_some();
        let operation = match random.below(10) {
            0..=1 if random.chance_permille(500) => return self.read_linearizable(replica),
            0..=1 if random.chance_permille(300) => {
                Operation::Query(self.committed, replica.query_leader(QUERY))
            }
            0..=1 => self.read_by_token(replica, random),
            3..=6 if has_sessions => self.session_command(replica, random, submission, workload),
            _ => {
                let with_short_timeout =
                    submission.with_timeout(Duration::from_millis(random.between(1, 500)));
                let submission =
                    if random.chance_permille(200) { with_short_timeout } else { submission };
                let term = random.chance_permille(300).then(|| submission.term + random.below(2));
                self.command(replica, random, submission, term, workload)
            }
        };
        self.pending.push(operation);
    }

    /// Sends a linearizable read.
    pub(crate) fn read_linearizable(&mut self, replica: &Replica<Probe<M>>) {
        let pending = replica.read(Probe::visible_index);
        let invoked_at = self.history.now;
        let read = Operation::Linearizable { invoked_at, committed: self.committed, pending };
        self.pending.push(read);
    }

    fn new_tag(&mut self) -> u64 {
        self.history.record_call(self.next_tag);
        self.next_tag += 1;
        self.next_tag - 1
    }

    /// Adds a tag to a command whose response is not checked.
    pub(crate) fn tag_unchecked(&mut self, command: &[u8]) -> Bytes {
        tagged(self.new_tag(), command)
    }

    /// Sends a read that must observe a given index, which may not be committed yet.
    fn read_by_token(&mut self, replica: &Replica<Probe<M>>, random: &mut Random) -> Operation<M> {
        let index = random.between(self.max_acknowledged / 2, self.max_acknowledged + 3);
        Operation::Read(Read::ByToken(index, replica.read_at_least(index, Probe::visible_index)))
    }

    /// Proposes a command that is not restricted to a term.
    pub(crate) fn request_command(
        &mut self,
        replica: &Replica<Probe<M>>,
        random: &mut Random,
        submission: Submission,
        workload: &mut dyn FnMut(&mut Random) -> Vec<u8>,
    ) {
        let operation = self.command(replica, random, submission, None, workload);
        self.pending.push(operation);
    }

    fn command(
        &mut self,
        replica: &Replica<Probe<M>>,
        random: &mut Random,
        submission: Submission,
        term: Option<u64>,
        workload: &mut dyn FnMut(&mut Random) -> Vec<u8>,
    ) -> Operation<M> {
        let tag = self.new_tag();
        let mut options = ProposeOptions::new().timeout(submission.timeout);
        if let Some(term) = term {
            options = options.in_term(term);
        }
        let pending = replica.propose_with(padded(tag, &workload(random), self.padding), options);
        self.submissions.insert(tag, submission.with_required_term(term));
        Operation::Command { tag, term, pending }
    }

    /// Proposes a new, retried or duplicated session command, or a session registration.
    fn session_command(
        &mut self,
        replica: &Replica<Probe<M>>,
        random: &mut Random,
        submission: Submission,
        workload: &mut dyn FnMut(&mut Random) -> Vec<u8>,
    ) -> Operation<M> {
        let abandons_session = random.chance_permille(30);
        let session = self.session.as_mut().filter(|_| !abandons_session);
        let Some(session) = session else {
            return Operation::Register(replica.register_session());
        };
        let recent = self.acknowledged.values().nth_back(random.below(8) as usize);
        let duplicate = recent.filter(|_| random.chance_permille(100));
        let request = match (self.retry_queue.pop(), duplicate) {
            (Some(retry), _) => {
                self.counts.retries += 1;
                retry
            }
            (None, Some(duplicate)) => duplicate.clone(),
            (None, None) => {
                let id = session.next_request_id();
                let tag = self.new_tag();
                let command = tagged(tag, &workload(random));
                SessionRequest { tag, id, command }
            }
        };
        let options = ProposeOptions::new().request_id(request.id);
        let pending = replica.propose_with(request.command.clone(), options);
        Operation::SessionCommand { request, submission, pending }
    }

    /// Checks all completed operations.
    pub(crate) fn poll(&mut self) {
        let mut at = 0;
        while at < self.pending.len() {
            if self.pending[at].is_ready() {
                let ended = self.pending.swap_remove(at);
                self.check_result(ended);
            } else {
                at += 1;
            }
        }
    }

    fn check_result(&mut self, operation: Operation<M>) {
        match operation {
            Operation::Command { tag, term, pending } => match pending.wait() {
                Ok(Applied { response, .. }) => {
                    self.check_response(tag, &response);
                    self.check_term(tag, term);
                }
                Err(error) => self.record_failure(tag, error),
            },
            Operation::SessionCommand { request, submission, pending } => {
                self.complete_attempt(request, submission, pending.wait())
            }
            Operation::Register(pending) => {
                if let Ok(session) = pending.wait() {
                    self.session = Some(session);
                }
            }
            Operation::Linearizable { invoked_at, committed, pending } => {
                if let Ok(applied) = pending.wait() {
                    if applied < committed {
                        let text = format!(
                            "a read observed index {applied}, but {committed} was committed \
                             before it started"
                        );
                        self.violate("read freshness", text);
                    }
                    self.counts.reads += 1;
                    self.reached.push("linearizable reads");
                    self.history.record_read(invoked_at, applied);
                }
            }
            Operation::Query(committed, pending) => {
                let response = pending.wait().ok();
                if let Some(index) = response.and_then(|bytes| u64::from_bytes(bytes).ok()) {
                    if index < committed {
                        let text = format!(
                            "a query was answered at index {index}, but {committed} was committed \
                             before it was sent"
                        );
                        self.violate("leader query freshness", text);
                    }
                    self.reached.push("leader queries");
                }
            }
            Operation::Read(read) => match read.finish() {
                Ok(None) => {}
                Ok(Some(served)) => {
                    self.counts.reads += 1;
                    self.reached.push(served);
                }
                Err(Violation { invariant, description }) => self.violate(invariant, description),
            },
        }
    }

    /// Checks the result of one attempt at a session command, and retries it if that is safe.
    fn complete_attempt(
        &mut self,
        request: SessionRequest,
        submission: Submission,
        result: Result<Applied<M::Response>, ProposeError>,
    ) {
        let is_duplicate = self.acknowledged.contains_key(&request.tag);
        match result {
            Ok(Applied { response, .. }) => {
                self.check_response(request.tag, &response);
                self.acknowledge(request);
            }
            Err(ProposeError::ResponseDiscarded { .. }) if is_duplicate => {
                self.reached.push("late duplicate rejected");
            }
            Err(ProposeError::ResponseDiscarded { .. })
                if self.ledger.lock().may_lack_response(request.tag) =>
            {
                self.acknowledge(request);
            }
            // This error does not indicate whether an earlier attempt was applied.
            Err(ProposeError::SessionExpired { session, .. })
                if self.max_sessions <= SMALL_SESSION_LIMIT =>
            {
                self.reached.push("session expired");
                self.session.take_if(|known| known.id() == session);
            }
            Err(error @ (ProposeError::Unknown(_) | ProposeError::Unavailable(_))) => {
                self.errors.push((submission, error));
                self.retry_queue.push(request);
            }
            Err(error) => {
                let text =
                    format!("{} returned \"{error}\" without a cause", submission.incarnation);
                self.violate("sessions", text);
            }
        }
    }

    fn acknowledge(&mut self, request: SessionRequest) {
        if let Some(session) = &mut self.session {
            session.acknowledge(request.id);
        }
        self.acknowledged.insert(request.tag, request);
    }

    fn check_response(&mut self, tag: u64, response: &M::Response) {
        self.counts.applied += 1;
        self.history.record_acknowledgment(tag);
        let actual = format!("{response:?}");
        let mut ledger = self.ledger.lock();
        let problem = match ledger.find(tag) {
            None => Some("a command was acknowledged but never applied".into()),
            Some((at, known)) => {
                self.max_acknowledged = self.max_acknowledged.max(at.index);
                (known != actual).then(|| {
                    let command = ledger.show(tag);
                    format!("{command} returned {actual}, but applying it produced {known}")
                })
            }
        };
        if let Some(text) = problem {
            ledger.violate("answers", text);
        }
    }

    fn check_term(&mut self, tag: u64, wanted: Option<u64>) {
        let mut ledger = self.ledger.lock();
        let Some((at, _)) = ledger.find(tag) else {
            return;
        };
        if at.term > self.submissions[&tag].term {
            self.reached.push("command applied in a later term than it was submitted");
        }
        let Some(wanted) = wanted else { return };
        self.reached.push("conditional command applied");
        if at.term != wanted {
            let text = format!(
                "{} was restricted to term {wanted}, but was applied in another term",
                ledger.show(tag)
            );
            ledger.violate("conditions", text);
        }
    }

    fn record_failure(&mut self, tag: u64, error: ProposeError) {
        if let ProposeError::TermMismatch { .. } = error {
            self.reached.push("conditional command rejected");
        }
        self.errors.push((self.submissions[&tag], error.clone()));
        let ProposeError::Unknown(cause) = error else {
            self.counts.not_applied += 1;
            self.counts.busy += u64::from(error == Unavailable::Busy.into());
            self.not_applied.push(tag);
            return;
        };
        self.counts.unknown += 1;
        if cause == UnknownCause::Snapshot {
            self.counts.unknown_after_snapshot += 1;
            self.reached.push("unknown outcome caused by a snapshot");
        }
    }

    fn violate(&self, invariant: &'static str, text: String) {
        self.ledger.lock().violate(invariant, text);
    }

    /// Runs the end-of-run checks: no rejected command was applied, no acknowledged command was
    /// lost, and the history is linearizable.
    pub(crate) fn check(&self, applied: u64) {
        if applied < self.max_acknowledged {
            let max_acknowledged = self.max_acknowledged;
            let text = format!(
                "acknowledged index {max_acknowledged} was lost: the final applied index is \
                 {applied}"
            );
            self.violate("durability", text);
        }
        let mut ledger = self.ledger.lock();
        let misreported = self.not_applied.iter().find(|tag| ledger.find(**tag).is_some());
        if let Some(tag) = misreported {
            let text =
                format!("{} was reported as not applied, but it was applied", ledger.show(*tag));
            ledger.violate("outcome", text);
        }
        check_order(&self.submissions, &mut ledger);
        if let Err(Violation { invariant, description }) = self.history.check(&ledger) {
            ledger.violate(invariant, description);
        }
    }
}

impl<M: RawStateMachine> Operation<M> {
    fn is_ready(&self) -> bool {
        match self {
            Self::Command { pending, .. } | Self::SessionCommand { pending, .. } => {
                pending.is_ready()
            }
            Self::Register(pending) => pending.is_ready(),
            Self::Linearizable { pending, .. } => pending.is_ready(),
            Self::Query(_, pending) => pending.is_ready(),
            Self::Read(read) => read.is_ready(),
        }
    }
}

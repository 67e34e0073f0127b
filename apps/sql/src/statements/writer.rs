//! Group commit. A database's writer runs the pending requests of all clients in one transaction,
//! proposes the changed pages as one log entry, and responds to the requests after that entry
//! commits. The requests therefore share one fsync.
//!
//! Writes need no read barrier, because each entry records the database state that it is based on.
//! If that state is outdated, the state machine rejects the entry.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use tokio::task::spawn_blocking;

use crate::failure::Failure;
use crate::files::database::Database;
use crate::files::open::OpenFile;
use crate::files::pages::{Page, PagesError, Stamp};
use crate::files::write_queue::WritePermit;
use crate::service::Service;
use crate::state::receipts::Receipt;
use crate::statements::change::{self, roll_back, take};
use crate::statements::client::Client;
use crate::statements::pool::Role;
use crate::statements::request::Call;
use crate::statements::request_queue::{Outcome, QueuedCall};
use crate::statements::shared::{Exit, SharedResponse, SharedTransaction};

/// The time after which no more requests are added to a shared transaction.
const JOINING: Duration = Duration::from_millis(20);
/// The maximum total size of the responses in one entry's receipts.
const ANSWERS_BYTES_MAX: usize = 2 << 20;
/// The maximum number of retries for a request that conflicts with changes from other replicas.
const CONFLICTS_MAX: u32 = 10;

/// Runs a request on the database's writer. Returns the response, or `None` if the request had no
/// effect and must be run in a session.
///
/// # Errors
/// Returns an error if the transaction was not committed, or its outcome is unknown.
pub async fn write(service: &Arc<Service>, database: &Arc<Database>, call: Arc<Call>) -> Outcome {
    let (outcome, answered) = oneshot::channel();
    let waiting = QueuedCall {
        call,
        outcome,
        is_alone: false,
        conflicts: 0,
    };
    if database.traffic.writes.add(waiting) {
        let writer = Writer {
            service: Arc::clone(service),
            database: Arc::clone(database),
        };
        spawn_blocking(move || writer.run());
    }
    let outcome = answered.await;
    database.traffic.pace_response().await;
    outcome.map_err(Failure::unknown)?
}

struct Writer {
    service: Arc<Service>,
    database: Arc<Database>,
}

/// The calls of one transaction.
#[derive(Default)]
struct Group {
    stayed: Vec<(QueuedCall, SharedResponse)>,
    left: Vec<(QueuedCall, Exit)>,
}

/// The result of the writer's local transaction, before it is proposed.
enum LocalOutcome {
    /// The log index of the base state, and the written pages. There are no pages if no request
    /// wrote anything.
    Written(u64, Vec<Page>),
    /// The whole shared transaction was rolled back because one of its requests exited the
    /// transaction.
    RolledBack,
    /// The written pages could not be read.
    Failed(Failure),
}

impl Writer {
    fn run(&self) {
        let queue = &self.database.traffic.writes;
        while queue.has_more() {
            // Catch panics, so that the database is not left without a writer. After a panic, the
            // affected requests fail with an unknown outcome.
            let serve = AssertUnwindSafe(|| self.serve_group());
            if let Ok(Err(failure)) = catch_unwind(serve) {
                queue.fail_all(&failure);
            }
        }
    }

    /// Fails if no transaction can be started.
    fn serve_group(&self) -> Result<(), Failure> {
        let file = self.database.open_verified()?;
        let turn = self.service.acquire_write_permit(&file)?;
        let client = file.connect(Role::Writer)?;
        let mut group = Group::default();
        let ending = self.run_group(&file, &client, &turn, &mut group);
        roll_back(&client.connection.lock());
        // If the state machine has preempted the writer, any statement may have been interrupted.
        let ending = if turn.end_writing() {
            ending?
        } else {
            LocalOutcome::Failed(Failure::outdated())
        };
        file.pool.put(client, Role::Writer);
        self.reroute(group.left);
        self.end(&file, ending, group.stayed);
        Ok(())
    }

    fn end(&self, file: &OpenFile, ending: LocalOutcome, calls: Vec<(QueuedCall, SharedResponse)>) {
        match ending {
            LocalOutcome::Written(base, pages) => {
                let outcome = self.commit(file, base, pages, &calls);
                self.answer(calls, &outcome);
            }
            LocalOutcome::RolledBack => self.run_again(calls, |_| {}),
            // One of the requests may have caused the failure, so retry each request separately.
            LocalOutcome::Failed(_) if calls.len() > 1 => {
                self.run_again(calls, |queued| queued.is_alone = true)
            }
            LocalOutcome::Failed(failure) => self.answer(calls, &Err(failure)),
        }
    }

    fn run_group(
        &self,
        file: &OpenFile,
        client: &Client,
        turn: &WritePermit,
        group: &mut Group,
    ) -> Result<LocalOutcome, Failure> {
        let settings = self.service.record(&self.database)?.settings;
        let connection = client.connection.lock();
        turn.begin_writing(&client.connection, connection.get_interrupt_handle());
        let count = change::begin(&connection, settings.max_count())?;
        client.watched.move_to(&connection, file.schema_version())?;
        let base = Stamp::read(&connection)?.index;
        let shared = SharedTransaction {
            database: &self.database,
            connection: &connection,
            watched: &client.watched,
            statement_max: settings.statement_max(),
            is_alone: false,
        };
        self.run_calls(shared, group);
        if connection.is_autocommit() && !group.left.is_empty() {
            return Ok(LocalOutcome::RolledBack);
        }
        if group.stayed.iter().all(|(_, answer)| !answer.has_written) {
            return Ok(LocalOutcome::Written(base, Vec::new()));
        }
        Ok(match take(&connection, &file.frames, count) {
            Ok((_, pages)) => LocalOutcome::Written(base, pages),
            Err(error) => LocalOutcome::Failed(error.into()),
        })
    }

    fn run_calls(&self, mut shared: SharedTransaction<'_>, group: &mut Group) {
        let queue = &self.database.traffic.writes;
        let started_at = Instant::now();
        let mut next = queue.next_if(|_| true);
        shared.is_alone = next.as_ref().is_some_and(|queued| queued.is_alone) || queue.count() == 0;
        while let Some(waiting) = next {
            let term = waiting.call.origin.term;
            match shared.run(&waiting.call) {
                Ok(answer) => group.stayed.push((waiting, answer)),
                Err(exit) => group.left.push((waiting, exit)),
            }
            if shared.is_alone
                || shared.connection.is_autocommit()
                || started_at.elapsed() > JOINING
            {
                return;
            }
            next = queue.next_if(|queued| !queued.is_alone && queued.call.origin.term == term);
        }
    }

    fn commit(
        &self,
        file: &OpenFile,
        base: u64,
        pages: Vec<Page>,
        calls: &[(QueuedCall, SharedResponse)],
    ) -> Result<(), Failure> {
        let Some((first, _)) = calls.first() else {
            return Ok(());
        };
        if let Some(change) = file.compare(base, pages)? {
            let term = first.call.origin.term;
            return self
                .service
                .commit(&self.database, change, term, receipts(calls));
        }
        // No log entry is proposed, so a read barrier is needed to confirm that the requests saw
        // the latest state.
        self.service.catch_up()?;
        if self.service.record(&self.database)?.stamp.index <= base {
            Ok(())
        } else {
            Err(PagesError::Outdated.into())
        }
    }

    fn answer(&self, calls: Vec<(QueuedCall, SharedResponse)>, outcome: &Result<(), Failure>) {
        let is_overtaken = *outcome == Err(Failure::outdated());
        let may_repeat = |entry: &(QueuedCall, SharedResponse)| {
            is_overtaken && entry.0.conflicts < CONFLICTS_MAX
        };
        let (again, ended): (Vec<_>, _) = calls.into_iter().partition(may_repeat);
        self.run_again(again, |call| call.conflicts += 1);
        for (call, answer) in ended {
            call.end(outcome.clone().map(|()| Some(answer.body)));
        }
    }

    fn run_again(&self, calls: Vec<(QueuedCall, SharedResponse)>, change: fn(&mut QueuedCall)) {
        let mut calls = Vec::from_iter(calls.into_iter().map(|(call, _)| call));
        calls.iter_mut().for_each(change);
        self.database.traffic.writes.put_back(calls.into_iter());
    }

    fn reroute(&self, calls: Vec<(QueuedCall, Exit)>) {
        for (mut call, exit) in calls.into_iter().rev() {
            call.is_alone = true;
            match exit {
                Exit::Alone => self.database.traffic.writes.put_back([call].into_iter()),
                Exit::Session => call.end(Ok(None)),
            }
        }
    }
}

/// Returns the receipts for the forwarded requests. A request that wrote nothing needs no receipt,
/// because it is safe to retry.
fn receipts(calls: &[(QueuedCall, SharedResponse)]) -> Vec<Receipt> {
    let mut room = ANSWERS_BYTES_MAX;
    let receipt = |(waiting, answer): &(QueuedCall, SharedResponse)| {
        let rest = room.checked_sub(answer.body.len());
        room = rest.unwrap_or(room);
        waiting
            .call
            .origin
            .receipt(rest.map(|_| answer.body.clone()))
    };
    let written = calls.iter().filter(|(_, answer)| answer.has_written);
    written.filter_map(receipt).collect()
}

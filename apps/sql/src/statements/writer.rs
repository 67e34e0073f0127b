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
use crate::statements::request::ClientRequest;
use crate::statements::request_queue::{Outcome, QueuedRequest};
use crate::statements::shared::{Exit, SharedResponse, SharedTransaction};

/// The time after which no more requests are added to a shared transaction.
const GROUP_WINDOW: Duration = Duration::from_millis(20);
/// The maximum total size of the responses in one entry's receipts.
const RESPONSES_BYTES_MAX: usize = 2 << 20;
/// The maximum number of retries for a request that conflicts with changes from other replicas.
const CONFLICTS_MAX: u32 = 10;

/// Runs a request on the database's writer. Returns the response, or `None` if the request had no
/// effect and must be run in a session.
///
/// # Errors
/// Returns an error if the transaction was not committed, or its outcome is unknown.
pub async fn write(
    service: &Arc<Service>,
    database: &Arc<Database>,
    request: Arc<ClientRequest>,
) -> Outcome {
    let (outcome, receiver) = oneshot::channel();
    let queued = QueuedRequest {
        request,
        outcome,
        is_alone: false,
        conflicts: 0,
    };
    if database.queues.writes.add(queued) {
        let writer = Writer {
            service: Arc::clone(service),
            database: Arc::clone(database),
        };
        spawn_blocking(move || writer.run());
    }
    let outcome = receiver.await;
    database.queues.pace_response().await;
    outcome.map_err(Failure::outcome_unknown)?
}

struct Writer {
    service: Arc<Service>,
    database: Arc<Database>,
}

/// The requests of one transaction.
#[derive(Default)]
struct Group {
    completed: Vec<(QueuedRequest, SharedResponse)>,
    exited: Vec<(QueuedRequest, Exit)>,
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
        let queue = &self.database.queues.writes;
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
        let permit = self.service.acquire_write_permit(&file)?;
        let client = file.connect(Role::Writer)?;
        let mut group = Group::default();
        let local = self.run_group(&file, &client, &permit, &mut group);
        roll_back(&client.connection.lock());
        // If the state machine has preempted the writer, any statement may have been interrupted.
        let local = if permit.end_writing() {
            local?
        } else {
            LocalOutcome::Failed(Failure::outdated())
        };
        file.pool.put(client, Role::Writer);
        self.reroute(group.exited);
        self.finish_group(&file, local, group.completed);
        Ok(())
    }

    fn finish_group(
        &self,
        file: &OpenFile,
        local: LocalOutcome,
        requests: Vec<(QueuedRequest, SharedResponse)>,
    ) {
        match local {
            LocalOutcome::Written(base, pages) => {
                let outcome = self.commit(file, base, pages, &requests);
                self.respond(requests, &outcome);
            }
            LocalOutcome::RolledBack => self.requeue(requests, |_| {}),
            // One of the requests may have caused the failure, so retry each request separately.
            LocalOutcome::Failed(_) if requests.len() > 1 => {
                self.requeue(requests, |queued| queued.is_alone = true)
            }
            LocalOutcome::Failed(failure) => self.respond(requests, &Err(failure)),
        }
    }

    fn run_group(
        &self,
        file: &OpenFile,
        client: &Client,
        permit: &WritePermit,
        group: &mut Group,
    ) -> Result<LocalOutcome, Failure> {
        let settings = self.service.record(&self.database)?.settings;
        let connection = client.connection.lock();
        permit.begin_writing(&client.connection, connection.get_interrupt_handle());
        let count = change::begin(&connection, settings.max_count())?;
        client
            .hooks
            .refresh_schema(&connection, file.schema_version())?;
        let base = Stamp::read(&connection)?.index;
        let shared = SharedTransaction {
            database: &self.database,
            connection: &connection,
            hooks: &client.hooks,
            statement_timeout: settings.statement_timeout(),
            is_alone: false,
        };
        self.run_requests(shared, group);
        if connection.is_autocommit() && !group.exited.is_empty() {
            return Ok(LocalOutcome::RolledBack);
        }
        if group
            .completed
            .iter()
            .all(|(_, response)| !response.has_written)
        {
            return Ok(LocalOutcome::Written(base, Vec::new()));
        }
        Ok(match take(&connection, &file.frames, count) {
            Ok((_, pages)) => LocalOutcome::Written(base, pages),
            Err(error) => LocalOutcome::Failed(error.into()),
        })
    }

    fn run_requests(&self, mut shared: SharedTransaction<'_>, group: &mut Group) {
        let queue = &self.database.queues.writes;
        let started_at = Instant::now();
        let mut next = queue.next_if(|_| true);
        shared.is_alone = next.as_ref().is_some_and(|queued| queued.is_alone) || queue.count() == 0;
        while let Some(queued) = next {
            let term = queued.request.origin.term;
            match shared.run(&queued.request) {
                Ok(response) => group.completed.push((queued, response)),
                Err(exit) => group.exited.push((queued, exit)),
            }
            if shared.is_alone
                || shared.connection.is_autocommit()
                || started_at.elapsed() > GROUP_WINDOW
            {
                return;
            }
            next = queue.next_if(|queued| !queued.is_alone && queued.request.origin.term == term);
        }
    }

    fn commit(
        &self,
        file: &OpenFile,
        base: u64,
        pages: Vec<Page>,
        requests: &[(QueuedRequest, SharedResponse)],
    ) -> Result<(), Failure> {
        let Some((first, _)) = requests.first() else {
            return Ok(());
        };
        if let Some(change) = file.compare(base, pages)? {
            let term = first.request.origin.term;
            return self
                .service
                .commit(&self.database, change, term, receipts(requests));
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

    fn respond(
        &self,
        requests: Vec<(QueuedRequest, SharedResponse)>,
        outcome: &Result<(), Failure>,
    ) {
        let is_outdated = *outcome == Err(Failure::outdated());
        let may_retry = |entry: &(QueuedRequest, SharedResponse)| {
            is_outdated && entry.0.conflicts < CONFLICTS_MAX
        };
        let (retried, finished): (Vec<_>, _) = requests.into_iter().partition(may_retry);
        self.requeue(retried, |queued| queued.conflicts += 1);
        for (queued, response) in finished {
            queued.complete(outcome.clone().map(|()| Some(response.body)));
        }
    }

    fn requeue(
        &self,
        requests: Vec<(QueuedRequest, SharedResponse)>,
        change: fn(&mut QueuedRequest),
    ) {
        let mut requests: Vec<_> = requests.into_iter().map(|(queued, _)| queued).collect();
        requests.iter_mut().for_each(change);
        self.database.queues.writes.put_back(requests.into_iter());
    }

    fn reroute(&self, requests: Vec<(QueuedRequest, Exit)>) {
        for (mut queued, exit) in requests.into_iter().rev() {
            queued.is_alone = true;
            match exit {
                Exit::Alone => self.database.queues.writes.put_back([queued].into_iter()),
                Exit::Session => queued.complete(Ok(None)),
            }
        }
    }
}

/// Returns the receipts for the forwarded requests. A request that wrote nothing needs no receipt,
/// because it is safe to retry.
fn receipts(requests: &[(QueuedRequest, SharedResponse)]) -> Vec<Receipt> {
    let mut remaining = RESPONSES_BYTES_MAX;
    let receipt = |(queued, response): &(QueuedRequest, SharedResponse)| {
        let rest = remaining.checked_sub(response.body.len());
        remaining = rest.unwrap_or(remaining);
        queued
            .request
            .origin
            .receipt(rest.map(|_| response.body.clone()))
    };
    let written = requests.iter().filter(|(_, response)| response.has_written);
    written.filter_map(receipt).collect()
}

//! A client's session, which runs its statements and replicates its transactions.

use std::sync::Arc;

use rusqlite::{Connection, Statement};

use crate::codes;
use crate::failure::Failure;
use crate::files::database::Database;
use crate::files::open::OpenFile;
use crate::files::write_queue::WritePermit;
use crate::service::Service;
use crate::statements::change::{self, roll_back, take};
use crate::statements::client::{Caller, Client, Kind, Prepared, has_snapshot, set_read_only};
use crate::statements::counters::NO_CHANGES;
use crate::statements::hrana::{Run, Statements, Stream};
use crate::statements::keywords::is_deletion;
use crate::statements::pool::Role;
use crate::statements::request::Origin;
use crate::statements::script::Script;
use crate::statements::{vacuum, value};

/// A client's connection and transaction state.
pub struct Session {
    service: Arc<Service>,
    client: Client,
    file: Arc<OpenFile>,
    /// The session's database.
    pub database: Arc<Database>,
    stream: Stream,
    origin: Origin,
    transaction: Option<Transaction>,
    freshness: Freshness,
    has_written: bool,
    /// Whether an `INSERT`, `UPDATE` or `DELETE` has set the value of `changes()`.
    has_change_count: bool,
}

/// Whether a session needs a read barrier to see all changes that were committed before the current
/// request arrived.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// A read barrier is needed.
    Unknown,
    /// The replica has completed a read barrier since the request arrived.
    CaughtUp,
    /// The client accepts stale data and only reads.
    Stale,
}

/// The transaction that a client has begun.
#[derive(Default)]
struct Transaction {
    is_read_only: bool,
    writes: Option<Writes>,
}

/// The state of a write transaction.
struct Writes {
    permit: WritePermit,
    /// The page count before the first write.
    pages: u32,
}

impl Session {
    /// Opens a session on a database.
    ///
    /// # Errors
    /// Returns an error if the database is deleted or corrupt, or a SQLite operation fails.
    pub fn new(
        service: Arc<Service>,
        database: Arc<Database>,
        freshness: Freshness,
    ) -> Result<Self, Failure> {
        let settings = service.record(&database)?.settings;
        let file = database.open_verified()?;
        let client = file.connect(Role::Reader)?;
        client
            .hooks
            .set_interrupt(None, settings.statement_timeout());
        Ok(Self {
            service,
            client,
            file,
            stream: Stream::new(&database.queues.statistics),
            database,
            origin: Origin::default(),
            transaction: None,
            freshness,
            has_written: false,
            has_change_count: false,
        })
    }

    /// Starts handling a request. The request's statements are interrupted if `caller` disconnects.
    ///
    /// # Errors
    /// Returns an error if the database has been deleted.
    pub fn begin_request(&mut self, caller: Caller, origin: Origin) -> Result<(), Failure> {
        let timeout = self
            .service
            .record(&self.database)?
            .settings
            .statement_timeout();
        self.client.hooks.set_interrupt(Some(caller), timeout);
        self.stream.response_bytes = 0;
        self.origin = origin;
        Ok(())
    }

    /// Finishes handling a request. Other clients may commit changes before this session's next
    /// request, so that request needs a new read barrier.
    pub fn end_request(&mut self) {
        if self.freshness == Freshness::CaughtUp {
            self.freshness = Freshness::Unknown;
        }
    }

    /// Returns whether the client of the current request has disconnected.
    pub fn is_canceled(&self) -> bool {
        self.client.hooks.is_canceled()
    }

    /// Returns whether the session has no state worth keeping: no transaction, stored SQL or
    /// changed setting.
    pub fn is_pristine(&self) -> bool {
        self.is_autocommit() && self.stream.texts.is_empty() && self.client.has_default_settings()
    }

    /// Returns whether a write transaction is open.
    pub fn writes(&self) -> bool {
        let transaction = self.transaction.as_ref();
        transaction.is_some_and(|transaction| transaction.writes.is_some())
    }

    /// Rolls back the open transaction, if any. The client's next statement then fails.
    pub fn abort_transaction(&mut self) {
        roll_back(&self.client.connection.lock());
        if let Some(transaction) = &mut self.transaction {
            transaction.writes = None;
        }
    }

    /// Returns whether the server has rolled back a transaction that the client has not ended yet.
    fn is_lost(&self, connection: &Connection) -> bool {
        self.transaction.is_some() && connection.is_autocommit()
    }

    /// Prepares a statement against the database state in which the statement will run.
    fn prepare<'a>(
        &self,
        connection: &'a Connection,
        prepare: impl FnOnce() -> Result<Option<Prepared<'a>>, Failure>,
    ) -> Result<Option<Prepared<'a>>, Failure> {
        if self.is_canceled() {
            return Err(Failure::new(codes::SQLITE_INTERRUPT, "client disconnected"));
        }
        self.client.hooks.complete_abort(connection);
        if self.is_lost(connection) {
            // The statement may refer to a table that was rolled back with the transaction.
            return prepare().map_err(|_| Failure::write_permit_lost());
        }
        let caught_up = self.catch_up(connection);
        match prepare() {
            // Reaching the end of a script and ending a transaction do not require a leader.
            Ok(None) => Ok(None),
            Ok(Some(prepared)) if matches!(prepared.info.kind, Kind::Commit | Kind::RollBack) => {
                Ok(Some(prepared))
            }
            prepared => caught_up.and(prepared),
        }
    }

    /// Makes all earlier commits visible to the connection, unless its transaction already has a
    /// snapshot.
    fn catch_up(&self, connection: &Connection) -> Result<(), Failure> {
        change::release_leaked_snapshot(connection)?;
        if has_snapshot(connection) {
            return Ok(());
        }
        if self.freshness == Freshness::Unknown {
            self.service.catch_up()?;
        }
        // A corrupt or replaced file receives no further changes.
        if !Arc::ptr_eq(&self.database.open()?, &self.file) {
            let text = "the database was repaired after this stream was opened; open a new stream";
            return Err(Failure::new(codes::STREAM_EXPIRED, text));
        }
        if self.has_written && !self.writes() {
            set_read_only(connection, true)?;
        }
        self.client.hooks.start_snapshot();
        let version = self.file.schema_version();
        Ok(self.client.hooks.refresh_schema(connection, version)?)
    }

    fn prepare_one<'a>(
        &self,
        connection: &'a Connection,
        sql: &str,
    ) -> Result<Prepared<'a>, Failure> {
        let prepare = || self.client.hooks.prepare(connection, sql).map(Some);
        let prepared = self.prepare(connection, prepare);
        Ok(prepared
            .map_err(|failure| failure.confirm_corruption(&self.file))?
            .expect("SQL should contain a statement"))
    }

    /// Executes a statement, and replaces its error with a more specific error where possible.
    fn run<T: Default>(&mut self, prepared: Prepared<'_>, run: Run<'_, T>) -> Result<T, Failure> {
        self.admit(&prepared)?;
        if prepared.info.reads_earlier_changes && !self.has_change_count {
            return Err(Failure::new(codes::SQLITE_UNKNOWN, NO_CHANGES));
        }
        let changes = prepared.info.changes;
        let result = self.dispatch(prepared, run);
        self.has_change_count |= changes
            && result
                .as_ref()
                .err()
                .is_none_or(|failure| failure.is_constraint);
        let failure = |failure| {
            self.client
                .hooks
                .explain(failure)
                .confirm_corruption(&self.file)
        };
        result.map_err(failure)
    }

    /// Rejects all writes except deletions while the disk is full.
    fn admit(&self, prepared: &Prepared<'_>) -> Result<(), Failure> {
        if !prepared.info.writes || prepared.info.kind != Kind::Plain {
            return Ok(());
        }
        let sql = || prepared.statement.expanded_sql().unwrap_or_default();
        match self.service.disk.admit() {
            Err(full) if !is_deletion(&sql()) => Err(full.into()),
            _ => Ok(()),
        }
    }

    fn dispatch<T: Default>(
        &mut self,
        mut prepared: Prepared<'_>,
        run: Run<'_, T>,
    ) -> Result<T, Failure> {
        let connection = prepared.connection;
        let kind = prepared.info.kind;
        let writes = prepared.info.writes;
        let is_read_only = prepared.info.is_read_only;
        let is_lost = self.is_lost(connection);
        let client = self.client.clone();
        let mut run = || {
            if let Some(alter) = &prepared.info.alter_column {
                let alter = || alter.run(connection, &client.hooks).map(|()| T::default());
                return client.counters.preserve(connection, alter);
            }
            let result = client
                .hooks
                .in_transaction(connection, || run(&mut prepared));
            if prepared.info.changes {
                client.counters.reset();
            }
            result
        };
        match kind {
            Kind::RollBack if is_lost => {
                self.transaction = None;
                Ok(T::default())
            }
            Kind::Commit if is_lost => {
                self.transaction = None;
                Err(Failure::write_permit_lost())
            }
            _ if is_lost => Err(Failure::write_permit_lost()),
            Kind::Begin if self.transaction.is_none() => {
                let mut transaction = Transaction {
                    is_read_only,
                    writes: None,
                };
                if writes {
                    transaction.writes = Some(self.begin_write(connection)?);
                } else {
                    run()?;
                }
                self.transaction = Some(transaction);
                Ok(T::default())
            }
            Kind::Commit if self.transaction.is_some() => {
                let transaction = self.transaction.take().unwrap_or_default();
                let Some(writes) = transaction.writes else {
                    return run();
                };
                let result = self.commit(connection, writes);
                if result.as_ref().is_err_and(|failure| failure.is_constraint) {
                    // SQLite keeps the transaction open after a foreign key violation, so the
                    // client's next statements must not autocommit.
                    self.transaction = Some(Transaction::default());
                }
                result.map(|()| T::default())
            }
            Kind::RollBack => {
                let result = run();
                self.transaction = None;
                result
            }
            Kind::Savepoint if self.transaction.is_none() => {
                let text = "SAVEPOINT requires an open transaction";
                Err(Failure::new(codes::SQLITE_UNKNOWN, text))
            }
            // Inside a transaction, SQLite rejects the statement.
            Kind::Vacuum if self.transaction.is_none() => {
                self.check_writable()?;
                vacuum::run(&self.service, &self.database, &client.hooks).map(|()| T::default())
            }
            _ => self.read_or_write(connection, writes, &mut run),
        }
    }

    fn read_or_write<T>(
        &mut self,
        connection: &Connection,
        writes: bool,
        run: &mut dyn FnMut() -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let Some(transaction) = &mut self.transaction else {
            return if writes {
                self.write_autocommit(connection, run)
            } else {
                run()
            };
        };
        if writes && transaction.is_read_only {
            let text = "cannot write in a READONLY transaction";
            return Err(Failure::new(codes::SQLITE_READONLY, text));
        }
        if writes && transaction.writes.is_none() {
            let writes = self.begin_write(connection)?;
            if let Some(transaction) = &mut self.transaction {
                transaction.writes = Some(writes);
            }
        }
        let result = run();
        if !connection.is_autocommit() {
            return result;
        }
        // The transaction was rolled back, either by SQLite because of an error, or by the state
        // machine when it preempted the writer.
        let failure = result.err().unwrap_or_else(Failure::write_permit_lost);
        if failure.is_constraint {
            // The client requested the rollback with `OR ROLLBACK`, so the session continues in
            // autocommit mode, as SQLite does.
            self.transaction = None;
        }
        Err(failure)
    }

    /// Runs a write in autocommit mode, as its own transaction.
    fn write_autocommit<T>(
        &mut self,
        connection: &Connection,
        run: &mut dyn FnMut() -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let writes = self.begin_write(connection)?;
        let result = run();
        if connection.is_autocommit() {
            return Err(result.err().unwrap_or_else(Failure::write_permit_lost));
        }
        match result {
            Ok(result) => self.commit(connection, writes).map(|()| result),
            // `OR FAIL` keeps the changes that were made before the failing row.
            Err(failure) if failure.is_constraint => {
                self.commit(connection, writes).and(Err(failure))
            }
            Err(failure) => {
                connection.execute_batch("ROLLBACK")?;
                Err(failure)
            }
        }
    }

    fn check_writable(&self) -> Result<(), Failure> {
        if self.freshness == Freshness::Stale {
            let text =
                "cannot write in a request for stale reads; omit the x-little-raft-reads header";
            return Err(Failure::new(codes::SQLITE_READONLY, text));
        }
        Ok(())
    }

    fn begin_write(&mut self, connection: &Connection) -> Result<Writes, Failure> {
        self.check_writable()?;
        let permit = self.service.acquire_write_permit(&self.file)?;
        let settings = self.service.record(&self.database)?.settings;
        if !has_snapshot(connection) {
            self.client.hooks.start_snapshot();
        }
        self.has_written = true;
        set_read_only(connection, false)?;
        let pages = change::begin(connection, settings.max_count())?;
        permit.begin_writing(&self.client.connection, connection.get_interrupt_handle());
        Ok(Writes { permit, pages })
    }

    /// Ends the local transaction and replicates its changes.
    fn commit(&self, connection: &Connection, writes: Writes) -> Result<(), Failure> {
        let take = || take(connection, &self.file.frames, writes.pages);
        let written = self.client.counters.preserve(connection, take);
        if !writes.permit.end_writing() {
            return Err(Failure::write_permit_lost());
        }
        let (base, pages) = written?;
        let Some(change) = self.file.compare(base, pages)? else {
            return Ok(());
        };
        let receipts = self.origin.receipt(None).into_iter().collect();
        self.service
            .commit(&self.database, change, self.origin.term, receipts)
    }
}

impl Statements for Session {
    fn execute<T: Default>(&mut self, sql: &str, run: Run<'_, T>) -> Result<T, Failure> {
        let connection = Arc::clone(&self.client.connection);
        let connection = connection.lock();
        let prepared = self.prepare_one(&connection, sql)?;
        self.run(prepared, run)
    }

    fn execute_all(&mut self, sql: &str) -> Result<(), Failure> {
        let client = self.client.clone();
        let connection = client.connection.lock();
        let mut script = Script::new(&connection, sql);
        let mut next = || {
            client
                .hooks
                .prepare_next(&connection, || script.prepare_next())
        };
        while let Some(prepared) = self.prepare(&connection, &mut next)? {
            self.run(prepared, &mut |prepared| {
                value::bind(&mut prepared.statement, &[], &[])?;
                let mut rows = prepared.statement.raw_query();
                while rows.next()?.is_some() {}
                Ok(())
            })?;
        }
        Ok(())
    }

    fn describe<T>(&mut self, sql: &str, inspect: fn(&Statement<'_>) -> T) -> Result<T, Failure> {
        let connection = self.client.connection.lock();
        Ok(inspect(&self.prepare_one(&connection, sql)?.statement))
    }

    fn is_autocommit(&self) -> bool {
        self.transaction.is_none()
    }

    fn stream(&mut self) -> &mut Stream {
        &mut self.stream
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.abort_transaction();
        if !self.has_written
            && self
                .client
                .hooks
                .is_unmodified_at(self.file.schema_version())
        {
            self.file.pool.put(self.client.clone(), Role::Reader);
        }
    }
}

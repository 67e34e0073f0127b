//! Runs one request inside a SQLite transaction that is shared with the requests of other clients
//! (group commit).
//!
//! The request runs under a savepoint, and its own `BEGIN` and `COMMIT` statements only delimit its
//! work. If a request could observe or affect the work of another client, the request exits the
//! shared transaction: its changes are rolled back to the savepoint, and it is retried separately.

use std::time::Duration;

use bytes::Bytes;
use rusqlite::{Connection, Statement};

use crate::codes;
use crate::failure::Failure;
use crate::files::database::Database;
use crate::statements::change;
use crate::statements::client::{HookState, Kind, Prepared};
use crate::statements::ffi::{has_foreign_key_violations, set_last_insert_rowid};
use crate::statements::hrana::{Run, Statements, Stream};
use crate::statements::keywords::Verb;
use crate::statements::request::ClientRequest;

/// The timeout for a statement while other requests are waiting for the shared transaction to
/// commit.
const SHARED_TIMEOUT: Duration = Duration::from_millis(50);

/// Where a request is retried after it exits the shared transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// In a separate writer transaction, because the request is slow or changes the schema.
    Alone,
    /// In its own session.
    Session,
}

/// The writer's connection during its transaction.
#[derive(Clone, Copy)]
pub struct SharedTransaction<'a> {
    /// The database.
    pub database: &'a Database,
    /// The connection.
    pub connection: &'a Connection,
    /// The limits and properties of its statements.
    pub hooks: &'a HookState,
    /// The database's statement timeout.
    pub statement_timeout: Duration,
    /// Whether the transaction contains only one request.
    pub is_alone: bool,
}

/// The result of a request that stayed in the shared transaction. The result is valid only once
/// that transaction commits.
pub struct SharedResponse {
    /// The response body.
    pub body: Bytes,
    /// Whether the request has left changes in the shared transaction.
    pub has_written: bool,
}

/// The state of a running request.
struct GroupMember<'a> {
    shared: SharedTransaction<'a>,
    stream: Stream,
    /// Whether the client has begun a transaction. `is_read_only` applies to that transaction.
    in_transaction: bool,
    is_read_only: bool,
    /// Whether the client's current transaction has written.
    is_writing: bool,
    /// Whether the request has already committed a transaction that wrote data. In that case, a
    /// second transaction could not be rolled back to the savepoint without also undoing the first.
    has_committed: bool,
    exit: Option<Exit>,
}

impl SharedTransaction<'_> {
    /// Runs a request. SQLite may roll back the whole shared transaction, which leaves the
    /// connection in autocommit mode.
    pub fn run(self, request: &ClientRequest) -> Result<SharedResponse, Exit> {
        // An interrupt rolls back every request in the shared transaction, so a client disconnect
        // interrupts a request only if that request runs alone.
        let (caller, timeout) = if self.is_alone {
            (Some(request.caller.clone()), self.statement_timeout)
        } else {
            (None, self.statement_timeout.min(SHARED_TIMEOUT))
        };
        self.hooks.set_interrupt(caller, timeout);
        let mut member = GroupMember {
            shared: self,
            stream: Stream::new(&self.database.queues.statistics),
            in_transaction: false,
            is_read_only: false,
            is_writing: false,
            has_committed: false,
            exit: None,
        };
        member.run_internal("SAVEPOINT call");
        set_last_insert_rowid(self.connection, 0);
        let results = request.body.dispatch(&mut member);
        member.finish()?;
        Ok(SharedResponse {
            body: results.into_bytes(None),
            has_written: member.has_committed,
        })
    }
}

impl GroupMember<'_> {
    /// Runs a savepoint statement. If the statement fails, the contents of the shared transaction
    /// are unknown, so the transaction is rolled back.
    fn run_internal(&mut self, sql: &str) {
        let connection = self.shared.connection;
        let run = || connection.prepare_cached(sql)?.execute([]);
        if !connection.is_autocommit() && run().is_err() {
            change::roll_back(connection);
            self.exit = Some(Exit::Session);
        }
    }

    /// Marks the request as exiting the shared transaction. The returned failure never reaches a
    /// client.
    fn leave(&mut self, exit: Exit) -> Failure {
        self.exit.get_or_insert(exit);
        Failure::write_permit_lost()
    }

    fn finish(&mut self) -> Result<(), Exit> {
        let continues = self.in_transaction || !self.stream.texts.is_empty();
        if continues && !self.stream.is_closed {
            self.leave(Exit::Session);
        }
        if self.exit.is_some() || self.is_writing {
            self.run_internal("ROLLBACK TO call");
        }
        self.run_internal("RELEASE call");
        self.exit.map_or(Ok(()), Err)
    }

    fn dispatch<T: Default>(
        &mut self,
        mut prepared: Prepared<'_>,
        run: Run<'_, T>,
    ) -> Result<T, Failure> {
        let info = &prepared.info;
        let only_reads = self.in_transaction && self.is_read_only;
        let may_write = !self.has_committed && !only_reads;
        match (info.kind, self.in_transaction) {
            (Kind::Begin, false) => {
                self.in_transaction = true;
                self.is_read_only = info.is_read_only;
            }
            (Kind::Commit, true) => self.commit(),
            (Kind::RollBack, true) => self.roll_back(),
            (Kind::Plain, _) if !info.needs_own_connection && (may_write || !info.writes) => {
                self.is_writing |= info.writes;
                let hooks = self.shared.hooks;
                let connection = self.shared.connection;
                let result = hooks.in_transaction(connection, || run(&mut prepared));
                drop(prepared);
                self.after_statement(result.as_ref().err());
                return result;
            }
            // All other statements are retried in a session, which produces the correct result or
            // error.
            _ => return Err(self.leave(Exit::Session)),
        }
        Ok(T::default())
    }

    fn after_statement(&mut self, failure: Option<&Failure>) {
        let is_interrupted = failure.is_some_and(|failure| failure.code == codes::SQLITE_INTERRUPT);
        let is_rolled_back = self.shared.connection.is_autocommit();
        if is_interrupted && !self.shared.is_alone {
            self.leave(Exit::Alone);
        } else if is_rolled_back && !is_interrupted || failure.is_some_and(Failure::is_corrupt) {
            // `OR ROLLBACK` rolls back the whole transaction, and a "database is full" error may do
            // the same.
            self.leave(Exit::Session);
        } else if !self.in_transaction {
            // `OR FAIL` keeps the changes that were made before the failing row.
            if failure.is_none_or(|failure| failure.is_constraint) {
                self.commit()
            } else {
                self.roll_back()
            }
        }
    }

    fn commit(&mut self) {
        // A row inserted by another client must not satisfy this client's foreign key constraint.
        if self.is_writing && has_foreign_key_violations(self.shared.connection) {
            self.leave(Exit::Session);
        }
        self.has_committed |= self.is_writing;
        self.in_transaction = false;
        self.is_writing = false;
    }

    fn roll_back(&mut self) {
        if self.is_writing {
            self.run_internal("ROLLBACK TO call");
        }
        self.in_transaction = false;
        self.is_writing = false;
    }
}

impl Statements for GroupMember<'_> {
    fn execute<T: Default>(&mut self, sql: &str, run: Run<'_, T>) -> Result<T, Failure> {
        let SharedTransaction {
            connection, hooks, ..
        } = self.shared;
        if let Some(exit) = self.exit {
            return Err(self.leave(exit));
        }
        if connection.is_autocommit() || hooks.is_canceled() {
            self.roll_back();
            let text =
                "an earlier statement of this request was interrupted, or the client disconnected";
            return Err(Failure::new(codes::SQLITE_INTERRUPT, text));
        }
        // A `PRAGMA` may change the connection when it is prepared.
        if !self.shared.is_alone && !Verb::of(sql).is_plain() {
            return Err(self.leave(Exit::Alone));
        }
        match hooks.prepare(connection, sql) {
            Err(failure) if failure.is_corrupt() => Err(self.leave(Exit::Session)),
            Err(failure) if failure.code == codes::SQLITE_INTERRUPT && !self.shared.is_alone => {
                Err(self.leave(Exit::Alone))
            }
            prepared => self.dispatch(prepared?, run),
        }
    }

    fn execute_all(&mut self, _: &str) -> Result<(), Failure> {
        Err(self.leave(Exit::Session))
    }

    fn describe<T>(&mut self, _: &str, _: fn(&Statement<'_>) -> T) -> Result<T, Failure> {
        Err(self.leave(Exit::Session))
    }

    fn is_autocommit(&self) -> bool {
        !self.in_transaction
    }

    fn stream(&mut self) -> &mut Stream {
        &mut self.stream
    }
}

//! One call within a transaction of SQLite that the calls of other clients share.
//!
//! The call runs under a savepoint, and its own `BEGIN` and `COMMIT` only mark what belongs together. No client may notice another. So a
//! call leaves if it could: it is then taken back to its savepoint, and runs again in another way.

use std::time::Duration;

use bytes::Bytes;
use rusqlite::{Connection, Statement};

use crate::failure::Failure;
use crate::files::database::Database;
use crate::statements::call::Call;
use crate::statements::change;
use crate::statements::client::{Kind, Prepared, Watched};
use crate::statements::ffi::{has_broken_foreign_keys, set_last_insert_rowid};
use crate::statements::hrana::{Run, Statements, Stream};
use crate::statements::words::Verb;

/// The time for a statement while others wait for their commit.
const BUDGET: Duration = Duration::from_millis(50);

/// The next place of a call that has left the shared transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// To a transaction of the writer that has no other call. It is slow, or changes the schema.
    Alone,
    /// To a session of its own.
    Session,
}

/// The writer's connection, within its transaction.
#[derive(Clone, Copy)]
pub struct SharedTransaction<'a> {
    /// The database.
    pub database: &'a Database,
    /// The connection.
    pub connection: &'a Connection,
    /// The limits of its statements, and the facts about them.
    pub watched: &'a Watched,
    /// The database's limit for the time of a statement.
    pub statement_max: Duration,
    /// There is only one call.
    pub is_alone: bool,
}

/// The result of a call that has stayed. It counts once the shared transaction is committed.
pub struct Answer {
    /// The body for the client.
    pub body: Bytes,
    /// Whether the call has left changes in the transaction.
    pub has_written: bool,
}

/// The state of a call while it runs.
struct Guest<'a> {
    shared: SharedTransaction<'a>,
    stream: Stream,
    /// The client has begun a transaction, and whether that may only read.
    in_transaction: bool,
    is_read_only: bool,
    /// The client's present transaction has written.
    is_writing: bool,
    /// One of its transactions has written and ended. The savepoint can't take back a second one without it.
    has_committed: bool,
    exit: Option<Exit>,
}

impl SharedTransaction<'_> {
    /// Runs a call. SQLite may take back the whole transaction meanwhile: the connection shows that.
    pub fn run(self, call: &Call) -> Result<Answer, Exit> {
        // An interrupt takes back the work of all. So the caller's leaving counts only if there is no other.
        let (caller, time) = match self.is_alone {
            true => (Some(call.caller.clone()), self.statement_max),
            false => (None, self.statement_max.min(BUDGET)),
        };
        self.watched.work_for(caller, time);
        let mut guest = Guest {
            shared: self,
            stream: Stream::new(self.database),
            in_transaction: false,
            is_read_only: false,
            is_writing: false,
            has_committed: false,
            exit: None,
        };
        guest.own("SAVEPOINT call");
        set_last_insert_rowid(self.connection, 0);
        let results = call.requests.carry_out(&mut guest);
        guest.finish()?;
        Ok(Answer {
            body: results.into_bytes(None),
            has_written: guest.has_committed,
        })
    }
}

impl Guest<'_> {
    /// Runs a statement for the savepoint. If that fails, nobody knows what the transaction has, so it is taken back.
    fn own(&mut self, sql: &str) {
        let connection = self.shared.connection;
        let run = || connection.prepare_cached(sql)?.execute([]);
        if !connection.is_autocommit() && run().is_err() {
            change::roll_back(connection);
            self.exit = Some(Exit::Session);
        }
    }

    /// Notes that the call leaves. No client sees the failure.
    fn leave(&mut self, exit: Exit) -> Failure {
        self.exit.get_or_insert(exit);
        Failure::turn_lost()
    }

    fn finish(&mut self) -> Result<(), Exit> {
        let goes_on = self.in_transaction || !self.stream.texts.is_empty();
        if goes_on && !self.stream.is_closed {
            self.leave(Exit::Session);
        }
        if self.exit.is_some() || self.is_writing {
            self.own("ROLLBACK TO call");
        }
        self.own("RELEASE call");
        self.exit.map_or(Ok(()), Err)
    }

    fn carry_out<T: Default>(
        &mut self,
        mut prepared: Prepared<'_>,
        run: Run<'_, T>,
    ) -> Result<T, Failure> {
        let seen = &prepared.seen;
        let only_reads = self.in_transaction && self.is_read_only;
        let may_write = !self.has_committed && !only_reads;
        match (seen.kind, self.in_transaction) {
            (Kind::Begin, false) => {
                (self.in_transaction, self.is_read_only) = (true, seen.is_read_only)
            }
            (Kind::Commit, true) => self.commit(),
            (Kind::RollBack, true) => self.roll_back(),
            (Kind::Plain, _) if !seen.needs_own_connection && (may_write || !seen.writes) => {
                self.is_writing |= seen.writes;
                let result = self.shared.watched.for_client(|| run(&mut prepared));
                drop(prepared);
                self.after_statement(result.as_ref().err());
                return result;
            }
            // A session has the right answer or error for all others.
            _ => return Err(self.leave(Exit::Session)),
        }
        Ok(T::default())
    }

    fn after_statement(&mut self, failure: Option<&Failure>) {
        let is_interrupted = failure.is_some_and(|failure| failure.code == "SQLITE_INTERRUPT");
        let is_taken_back = self.shared.connection.is_autocommit();
        if is_interrupted && !self.shared.is_alone {
            self.leave(Exit::Alone);
        } else if is_taken_back && !is_interrupted || failure.is_some_and(Failure::is_corrupt) {
            // `OR ROLLBACK` does that, and so may a full database.
            self.leave(Exit::Session);
        } else if !self.in_transaction {
            // `OR FAIL` keeps the rows before the failing one.
            match failure.is_none_or(|failure| failure.is_constraint) {
                true => self.commit(),
                false => self.roll_back(),
            }
        }
    }

    fn commit(&mut self) {
        // The next client's insert must not supply the row that this one lacks.
        if self.is_writing && has_broken_foreign_keys(self.shared.connection) {
            self.leave(Exit::Session);
        }
        self.has_committed |= self.is_writing;
        (self.in_transaction, self.is_writing) = (false, false);
    }

    fn roll_back(&mut self) {
        if self.is_writing {
            self.own("ROLLBACK TO call");
        }
        (self.in_transaction, self.is_writing) = (false, false);
    }
}

impl Statements for Guest<'_> {
    fn execute<T: Default>(&mut self, sql: &str, run: Run<'_, T>) -> Result<T, Failure> {
        let SharedTransaction {
            connection,
            watched,
            ..
        } = self.shared;
        if let Some(exit) = self.exit {
            return Err(self.leave(exit));
        }
        if connection.is_autocommit() || watched.has_caller_left() {
            self.roll_back();
            let text = "an earlier statement of the call was interrupted, or its client has left";
            return Err(Failure::new("SQLITE_INTERRUPT", text));
        }
        // A `PRAGMA` may change the connection when it is prepared.
        if !self.shared.is_alone && !Verb::of(sql).is_plain() {
            return Err(self.leave(Exit::Alone));
        }
        match watched.prepare(connection, sql) {
            Err(failure) if failure.is_corrupt() => Err(self.leave(Exit::Session)),
            Err(failure) if failure.code == "SQLITE_INTERRUPT" && !self.shared.is_alone => {
                Err(self.leave(Exit::Alone))
            }
            prepared => self.carry_out(prepared?, run),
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

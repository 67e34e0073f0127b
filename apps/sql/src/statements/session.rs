//! One client's statements, and its transactions, whose changes go to all replicas.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use rusqlite::{Batch, Connection, MAIN_DB, Statement, TransactionState};

use crate::failure::Failure;
use crate::files::turns::{Turn, lock};
use crate::service::Service;
use crate::statements::change::{self, take};
use crate::statements::client::{Caller, Kind, Prepared, Watched, has_usual_settings};

/// A client's connection, and its transaction.
pub struct Session {
    service: Arc<Service>,
    connection: Arc<Mutex<Connection>>,
    watched: Arc<Watched>,
    /// Texts that the client has stored under a number.
    pub texts: HashMap<i32, String>,
    /// The bytes of all rows in the answer to the current call.
    pub answer_bytes: usize,
    transaction: Option<Transaction>,
    /// It reads what this replica has, and may miss what others have committed.
    is_stale: bool,
}

/// The transaction that a client has begun.
#[derive(Default)]
struct Transaction {
    is_read_only: bool,
    writes: Option<Writes>,
}

/// A transaction that writes.
struct Writes {
    turn: Turn,
    /// How many pages there were.
    pages: u32,
}

/// Carries out a prepared statement.
type Run<'a, T> = &'a mut dyn FnMut(&mut Prepared<'_>) -> Result<T, Failure>;

impl Session {
    /// Opens the database for a client. If it `is_stale`, it only reads, and may miss what was committed just now.
    ///
    /// # Errors
    /// Those of SQLite.
    pub fn new(service: Arc<Service>, is_stale: bool) -> Result<Self, Failure> {
        let (connection, watched) = service.open()?;
        Ok(Self {
            service,
            connection: Arc::new(Mutex::new(connection)),
            watched,
            texts: HashMap::new(),
            answer_bytes: 0,
            transaction: None,
            is_stale,
        })
    }

    /// Begins a call. Its statements end when its caller leaves.
    pub fn begin_call(&mut self, caller: Caller) {
        self.watched.work_for(caller);
        self.answer_bytes = 0;
    }

    /// Returns whether nobody waits for the answer to the current call.
    pub fn has_caller_left(&self) -> bool {
        self.watched.has_caller_left()
    }

    /// Returns whether the client has begun no transaction.
    pub fn is_autocommit(&self) -> bool {
        self.transaction.is_none()
    }

    /// Returns whether a new session would do as well: there is no transaction, no stored text, and no changed setting.
    pub fn is_like_new(&self) -> bool {
        self.is_autocommit() && self.texts.is_empty() && has_usual_settings(&lock(&self.connection))
    }

    /// Returns whether a transaction writes.
    pub fn writes(&self) -> bool {
        let transaction = self.transaction.as_ref();
        transaction.is_some_and(|transaction| transaction.writes.is_some())
    }

    /// Carries out one statement. `run` binds its values and collects its rows.
    ///
    /// # Errors
    /// Those of SQLite, and if the changes can't be committed.
    pub fn execute<T: Default>(&mut self, sql: &str, run: Run<'_, T>) -> Result<T, Failure> {
        // SQLite doesn't know this one of libSQL.
        let words = sql.split_ascii_whitespace().collect::<Vec<_>>().join(" ");
        let is_read_only = words
            .trim_end_matches(';')
            .eq_ignore_ascii_case("BEGIN TRANSACTION READONLY");
        let sql = if is_read_only { "BEGIN" } else { sql };
        let connection = Arc::clone(&self.connection);
        let connection = lock(&connection);
        let prepare = || connection.prepare(sql).map(Some);
        let prepared = self.prepare(&connection, prepare)?;
        let result = self.carry_out(prepared.expect("there is one"), run);
        let result = result.map_err(|failure| self.watched.explain(failure));
        if let Some(transaction) = self.transaction.as_mut().filter(|_| result.is_ok()) {
            transaction.is_read_only |= is_read_only;
        }
        result
    }

    /// Carries out many statements, and ends at the first that fails.
    ///
    /// # Errors
    /// As [`execute`](Self::execute).
    pub fn execute_all(&mut self, sql: &str) -> Result<(), Failure> {
        use rusqlite::fallible_iterator::FallibleIterator;
        let connection = Arc::clone(&self.connection);
        let connection = lock(&connection);
        let (mut batch, watched) = (Batch::new(&connection, sql), Arc::clone(&self.watched));
        while let Some(prepared) = self.prepare(&connection, || batch.next())? {
            self.carry_out(prepared, &mut |prepared| {
                let mut rows = prepared.statement.raw_query();
                while rows.next()?.is_some() {}
                Ok(())
            })
            .map_err(|failure| watched.explain(failure))?;
        }
        Ok(())
    }

    /// Looks at a statement without carrying it out.
    ///
    /// # Errors
    /// Those of SQLite.
    pub fn describe<T>(
        &self,
        sql: &str,
        look: impl FnOnce(&Statement<'_>) -> T,
    ) -> Result<T, Failure> {
        let connection = lock(&self.connection);
        let prepare = || connection.prepare(sql).map(Some);
        let prepared = self.prepare(&connection, prepare)?;
        Ok(look(&prepared.expect("there is one").statement))
    }

    /// Takes back a transaction that is open. If the client comes again, it hears of it.
    pub fn give_up(&mut self) {
        let connection = lock(&self.connection);
        if !connection.is_autocommit() {
            // SQLite has perhaps done it already.
            let _ = connection.execute_batch("ROLLBACK");
        }
        if let Some(transaction) = &mut self.transaction {
            transaction.writes = None;
        }
    }

    /// Returns whether the client's transaction was taken back, and the client hasn't ended it yet.
    fn is_lost(&self, connection: &Connection) -> bool {
        self.transaction.is_some() && connection.is_autocommit()
    }

    /// Prepares a statement for the state that it will see.
    fn prepare<'a>(
        &self,
        connection: &'a Connection,
        prepare: impl FnOnce() -> rusqlite::Result<Option<Statement<'a>>>,
    ) -> Result<Option<Prepared<'a>>, Failure> {
        if self.has_caller_left() {
            return Err(Failure::new("SQLITE_INTERRUPT", "the client has left"));
        }
        if self.is_lost(connection) {
            // The statement may name a table that was taken back with the transaction.
            let prepared = self.watched.prepare(connection, prepare);
            return prepared.map_err(|_| Failure::turn_lost());
        }
        let caught_up = self.catch_up(connection);
        match self.watched.prepare(connection, prepare) {
            // The end of a text and the end of a transaction need no leader.
            Ok(None) => Ok(None),
            Ok(Some(prepared)) if matches!(prepared.seen.kind, Kind::Commit | Kind::RollBack) => {
                Ok(Some(prepared))
            }
            prepared => caught_up.and(prepared),
        }
    }

    /// Lets the connection see all that was committed before, unless its transaction has read already.
    fn catch_up(&self, connection: &Connection) -> Result<(), Failure> {
        if connection.transaction_state(Some(MAIN_DB))? != TransactionState::None {
            return Ok(());
        }
        if !self.is_stale {
            self.service.catch_up()?;
        }
        // SQLite prepares statements with the schema that it has read last. This makes it forget that schema, and begins no read.
        Ok(connection.execute_batch("PRAGMA writable_schema = RESET")?)
    }

    fn carry_out<T: Default>(
        &mut self,
        mut prepared: Prepared<'_>,
        run: Run<'_, T>,
    ) -> Result<T, Failure> {
        let (connection, kind) = (prepared.connection, prepared.seen.kind);
        let writes = prepared.seen.writes;
        let is_lost = self.is_lost(connection);
        let watched = Arc::clone(&self.watched);
        let mut run = || watched.for_client(|| run(&mut prepared));
        match kind {
            Kind::RollBack if is_lost => {
                self.transaction = None;
                Ok(T::default())
            }
            Kind::Commit if is_lost => {
                self.transaction = None;
                Err(Failure::turn_lost())
            }
            _ if is_lost => Err(Failure::turn_lost()),
            Kind::Begin if self.transaction.is_none() => {
                let mut transaction = Transaction::default();
                if writes {
                    transaction.writes = Some(self.begin_to_write(connection)?);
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
                if result.as_ref().is_err_and(|failure| failure.is_conflict) {
                    // SQLite keeps a transaction open that breaks a foreign key. So the client's next statements must not run by themselves.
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
                let text = "begin a transaction before you set a savepoint";
                Err(Failure::new("SQLITE_UNKNOWN", text))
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
            return match writes {
                true => self.write_alone(connection, run),
                false => run(),
            };
        };
        if writes && transaction.is_read_only {
            let text = "the transaction was begun as READONLY";
            return Err(Failure::new("SQLITE_READONLY", text));
        }
        if writes && transaction.writes.is_none() {
            let writes = self.begin_to_write(connection)?;
            if let Some(transaction) = &mut self.transaction {
                transaction.writes = Some(writes);
            }
        }
        let result = run();
        if !connection.is_autocommit() {
            return result;
        }
        // Some errors take the whole transaction back, and so does the replica when it needs the database.
        let failure = result.err().unwrap_or_else(Failure::turn_lost);
        if failure.is_conflict {
            // The client has asked for it with `OR ROLLBACK`, and goes on without a transaction, as in SQLite.
            self.transaction = None;
        }
        Err(failure)
    }

    /// A statement without a transaction is one by itself.
    fn write_alone<T>(
        &mut self,
        connection: &Connection,
        run: &mut dyn FnMut() -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let writes = self.begin_to_write(connection)?;
        let result = run();
        if connection.is_autocommit() {
            return Err(result.err().unwrap_or_else(Failure::turn_lost));
        }
        match result {
            Ok(result) => self.commit(connection, writes).map(|()| result),
            // `OR FAIL` keeps the rows before the failing one.
            Err(failure) if failure.is_conflict => {
                self.commit(connection, writes).and(Err(failure))
            }
            Err(failure) => {
                connection.execute_batch("ROLLBACK")?;
                Err(failure)
            }
        }
    }

    fn begin_to_write(&self, connection: &Connection) -> Result<Writes, Failure> {
        if self.is_stale {
            let text = "a request for stale reads can't write";
            return Err(Failure::new("SQLITE_READONLY", text));
        }
        let turn = self.service.wait_for_turn()?;
        let pages = change::begin(connection)?;
        turn.begins(&self.connection, connection.get_interrupt_handle());
        Ok(Writes { turn, pages })
    }

    /// Ends the transaction here, and makes its changes on all replicas.
    fn commit(&self, connection: &Connection, writes: Writes) -> Result<(), Failure> {
        let change = take(connection, self.service.frames(), writes.pages);
        let is_own_turn = writes.turn.has_written();
        match change? {
            Some(_) if !is_own_turn => Err(Failure::turn_lost()),
            Some(change) => self.service.commit(change),
            None => Ok(()),
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.give_up();
    }
}

//! Applies commands to `data.db`, each of them atomically.
//!
//! The commands of a batch share a transaction, because a commit costs more than a small command.
//! Batches differ between replicas, so they must not affect any result. A savepoint cannot ensure
//! that, because some errors roll back the whole transaction. A failed command therefore always
//! does so, and the earlier ones run again.

use std::io;
use std::path::PathBuf;

use littleraft::raw::fatal;
use rusqlite::{Connection, ErrorCode};

use crate::rules::ROW_BYTES_MAX;
use crate::sql::{
    Failure, Output, Response, Session, Statement, io_error, out_of_memory, sql_error,
};

/// The limit of a command whose rows are small. Larger rows reduce it in proportion, so that it
/// also limits the bytes that an endless statement stores.
const STEPS_MAX: i32 = 1_000_000;
const SMALL_ROW_BYTES: i32 = 2 << 10;

pub struct Writer {
    path: PathBuf,
    /// Is dropped after an I/O error, which rolls back its transaction.
    session: Option<Session>,
    /// The successful commands since the last commit. An open transaction contains all of them.
    uncommitted: Vec<Vec<Statement>>,
    /// The index of the last successful command.
    applied: u64,
}

impl Writer {
    pub fn new(path: PathBuf, applied: u64) -> Self {
        Self { path, session: None, uncommitted: Vec::new(), applied }
    }

    /// SQLite's memory is shared with the readers, so a lack of it is an I/O error, which the
    /// library retries. It is a response only if the command has had all of that memory, as it
    /// then has on every replica, apart from the few kilobytes of the store's own connections.
    pub fn apply(
        &mut self,
        statements: Vec<Statement>,
        index: u64,
        has_readers: bool,
    ) -> io::Result<Response> {
        let is_alone = self.session.is_none() && !has_readers;
        let mut session = self.take_session()?;
        let mut response = match self.run(&mut session, &statements)? {
            Ok(outputs) => Ok(outputs),
            Err(failure) if is_alone && failure.is_at_memory_limit() => Err(out_of_memory()),
            Err(failure) => Err(failure.into_message()?),
        };
        if response.is_ok() && session.can_share_transaction() {
            self.uncommitted.push(statements);
            self.applied = index;
        } else if response.is_ok()
            && let Err(error) = self.commit_up_to(&session, index)
        {
            // A deferred foreign key can still fail here.
            response = Err(sql_error(error)?);
            session.roll_back()?;
        }
        self.session = session.is_reusable().then_some(session);
        Ok(response)
    }

    pub fn commit(&mut self) -> io::Result<()> {
        if !self.uncommitted.is_empty() {
            let mut session = self.take_session()?;
            self.flush(&mut session)?;
            self.session = Some(session);
        }
        Ok(())
    }

    pub fn applied(&self) -> u64 {
        self.applied
    }

    fn take_session(&mut self) -> io::Result<Session> {
        self.session.take().map_or_else(|| Session::writer(&self.path), Ok).map_err(io_error)
    }

    /// SQLite does not report the size of the rows, so each attempt doubles their limit, and halves
    /// that of the steps.
    fn run(
        &mut self,
        session: &mut Session,
        statements: &[Statement],
    ) -> io::Result<Result<Vec<Output>, Failure>> {
        let mut row_bytes = SMALL_ROW_BYTES;
        loop {
            if session.connection.is_autocommit() {
                self.flush(session)?;
                session.begin()?;
            }
            let steps_max = STEPS_MAX / (row_bytes / SMALL_ROW_BYTES);
            let failure = match session.run(statements, steps_max, row_bytes) {
                Ok(outputs) => return Ok(Ok(outputs)),
                Err(failure) => failure,
            };
            session.roll_back()?;
            if !failure.is(ErrorCode::TooBig) || row_bytes == ROW_BYTES_MAX {
                return Ok(Err(failure));
            }
            row_bytes *= 2;
        }
    }

    /// Commits the uncommitted commands, so that none of them is repeated more than once.
    fn flush(&mut self, session: &mut Session) -> io::Result<()> {
        if self.uncommitted.is_empty() {
            return Ok(());
        }
        if session.connection.is_autocommit() {
            session.begin()?;
            for statements in &self.uncommitted {
                if let Err(failure) = session.run(statements, STEPS_MAX, ROW_BYTES_MAX) {
                    let message = failure.into_message()?;
                    return Err(fatal(format!("a command is not deterministic: {message}")));
                }
            }
        }
        self.commit_up_to(session, self.applied).map_err(io_error)
    }

    fn commit_up_to(&mut self, session: &Session, index: u64) -> rusqlite::Result<()> {
        store_applied(&session.connection, index)?;
        session.connection.execute_batch("COMMIT")?;
        self.uncommitted.clear();
        self.applied = index;
        Ok(())
    }
}

/// Stores the index in the two 32-bit fields that SQLite's header reserves for applications. They
/// are part of the transaction, and unlike a table, they need no protection from clients.
pub fn store_applied(connection: &Connection, index: u64) -> rusqlite::Result<()> {
    connection.pragma_update(None, "application_id", (index >> 32) as i32)?;
    connection.pragma_update(None, "user_version", index as i32)
}

pub fn load_applied(connection: &Connection) -> rusqlite::Result<u64> {
    let field = |name| connection.pragma_query_value(None, name, |row| row.get::<_, i32>(0));
    let high = field("application_id")? as u32;
    let low = field("user_version")? as u32;
    Ok(u64::from(high) << 32 | u64::from(low))
}

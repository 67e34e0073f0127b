//! A client's connection to the database. It can't commit, and can't touch what the replica needs.

use std::path::Path;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use rusqlite::hooks::{AuthAction, AuthContext, Authorization, TransactionOperation};
use rusqlite::limits::Limit;
use rusqlite::{Connection, Statement};

use crate::failure::Failure;
use crate::files::turns::lock;
use crate::statements::sandbox::{self, is_refused_call, refusal};

/// The longest time that a statement may take.
const STATEMENT_MAX: Duration = Duration::from_secs(30);
/// SQLite asks so often, in its own steps, whether a statement should end. One step can be a slow function.
pub const STEPS: i32 = 100;
/// The settings that change what later statements do, each with its value on a new connection.
const SETTINGS: &[(&str, bool)] = &[
    ("PRAGMA defer_foreign_keys", false),
    ("PRAGMA foreign_keys", true),
    ("PRAGMA ignore_check_constraints", false),
    ("PRAGMA legacy_alter_table", false),
    ("PRAGMA recursive_triggers", false),
    ("PRAGMA reverse_unordered_selects", false),
    // `PRAGMA case_sensitive_like` can't be read.
    ("SELECT 'a' LIKE 'A'", true),
];

/// The effect of a statement on the transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Kind {
    /// It reads or changes data.
    #[default]
    Plain,
    /// `BEGIN`.
    Begin,
    /// `COMMIT` or `END`.
    Commit,
    /// `ROLLBACK`, but not to a savepoint.
    RollBack,
    /// `SAVEPOINT`, and what ends one.
    Savepoint,
}

/// The facts about a statement that SQLite tells while it prepares it.
#[derive(Clone, Debug, Default)]
pub struct Seen {
    /// Its effect on the transaction.
    pub kind: Kind,
    /// It may write to the database.
    pub writes: bool,
    /// It inserts rows.
    pub inserts: bool,
    /// It changes rows.
    pub changes: bool,
    /// It drops a table or a view. SQLite reports that as a deletion of rows, too.
    drops: bool,
    /// Why it is refused.
    refusal: Option<String>,
}

/// A client's statement.
pub struct Prepared<'a> {
    /// The connection on which it will run.
    pub connection: &'a Connection,
    /// The statement.
    pub statement: Statement<'a>,
    /// The facts about it.
    pub seen: Seen,
}

/// The call for which statements run. The handler of the call owns the value, and drops it when the client hangs up.
pub type Caller = Weak<()>;

/// The state that the connection's hooks share with its owner.
pub struct Watched {
    seen: Mutex<Seen>,
    is_client: Mutex<bool>,
    until: Mutex<Instant>,
    caller: Mutex<Option<Caller>>,
}

/// Opens the database for a client.
///
/// # Errors
/// Those of SQLite.
pub fn open(path: &Path) -> rusqlite::Result<(Connection, Arc<Watched>)> {
    let mut connection = sandbox::open(path)?;
    // `TRUSTED_SCHEMA` stays on, or views couldn't search in texts. The authorizer also sees what views and triggers do.
    connection.set_limit(Limit::SQLITE_LIMIT_ATTACHED, 0)?;
    // The write-ahead log has each page of a transaction once, if SQLite keeps them in memory until it is told to write them.
    connection.execute_batch("PRAGMA cache_spill = 2000000000")?;
    // The changes of a transaction go to all replicas, and come back from there.
    connection.commit_hook(Some(|| true))?;
    let watched = Arc::new(Watched {
        seen: Mutex::default(),
        is_client: Mutex::new(false),
        until: Mutex::new(Instant::now()),
        caller: Mutex::default(),
    });
    let (authorizer, clock) = (Arc::clone(&watched), Arc::clone(&watched));
    connection.authorizer(Some(move |context: AuthContext<'_>| {
        authorizer.authorize(context)
    }))?;
    let is_over = move || *lock(&clock.is_client) && clock.is_over();
    connection.progress_handler(STEPS, Some(is_over))?;
    Ok((connection, watched))
}

/// Returns whether statements do the same on this connection as on a new one.
pub fn has_usual_settings(connection: &Connection) -> bool {
    let read = |sql| connection.query_row(sql, [], |row| row.get(0));
    SETTINGS.iter().all(|&(sql, usual)| read(sql) == Ok(usual))
}

impl Watched {
    /// Lets the next statements end when this caller leaves.
    pub fn work_for(&self, caller: Caller) {
        *lock(&self.caller) = Some(caller);
    }

    /// Returns whether nobody waits for the answer any more.
    pub fn has_caller_left(&self) -> bool {
        let caller = lock(&self.caller);
        caller.as_ref().is_some_and(|it| it.strong_count() == 0)
    }

    fn is_over(&self) -> bool {
        *lock(&self.until) < Instant::now() || self.has_caller_left()
    }

    /// Does something for a client, whose statements are watched. It may take 30 seconds.
    pub fn for_client<T>(&self, work: impl FnOnce() -> T) -> T {
        *lock(&self.until) = Instant::now() + STATEMENT_MAX;
        *lock(&self.is_client) = true;
        let result = work();
        *lock(&self.is_client) = false;
        result
    }

    /// Says why a statement has failed that was interrupted: the replica needed the database, unless its time was over.
    pub fn explain(&self, failure: Failure) -> Failure {
        match failure.code {
            "SQLITE_INTERRUPT" if !self.is_over() => Failure::turn_lost(),
            _ => failure,
        }
    }

    /// Prepares a client's statement.
    ///
    /// # Errors
    /// Those of SQLite, and if the statement is refused.
    pub fn prepare<'a>(
        &self,
        connection: &'a Connection,
        prepare: impl FnOnce() -> rusqlite::Result<Option<Statement<'a>>>,
    ) -> Result<Option<Prepared<'a>>, Failure> {
        *lock(&self.seen) = Seen::default();
        let statement = self.for_client(prepare);
        let mut seen = lock(&self.seen).clone();
        if let Some(refusal) = seen.refusal {
            return Err(Failure::new("SQLITE_AUTH", refusal));
        }
        let Some(statement) = statement? else {
            return Ok(None);
        };
        if statement.is_explain() != 0 {
            // SQLite has told the facts about the statement behind `EXPLAIN`, which doesn't run.
            seen = Seen::default();
        } else {
            seen.writes = !statement.readonly();
        }
        // A virtual table prepares writes of its own when it is first used, also for a read.
        seen.changes &= !seen.drops && seen.writes;
        seen.inserts &= seen.changes;
        Ok(Some(Prepared {
            connection,
            statement,
            seen,
        }))
    }

    fn authorize(&self, context: AuthContext<'_>) -> Authorization {
        if !*lock(&self.is_client) {
            return match is_refused_call(&context) {
                true => Authorization::Deny,
                false => Authorization::Allow,
            };
        }
        let mut seen = lock(&self.seen);
        let is_direct = context.accessor.is_none();
        match context.action {
            AuthAction::Transaction { operation } => {
                seen.kind = match operation {
                    TransactionOperation::Begin => Kind::Begin,
                    TransactionOperation::Rollback => Kind::RollBack,
                    _ => Kind::Commit,
                };
            }
            AuthAction::Savepoint { .. } => seen.kind = Kind::Savepoint,
            AuthAction::Insert { table_name } if is_direct && !is_schema(table_name) => {
                (seen.inserts, seen.changes) = (true, true);
            }
            AuthAction::Delete { table_name } | AuthAction::Update { table_name, .. }
                if is_direct && !is_schema(table_name) =>
            {
                seen.changes = true;
            }
            AuthAction::DropTable { .. }
            | AuthAction::DropView { .. }
            | AuthAction::DropVtable { .. } => seen.drops = true,
            _ => {}
        }
        seen.refusal = seen.refusal.take().or_else(|| refusal(&context));
        match seen.refusal {
            Some(_) => Authorization::Deny,
            None => Authorization::Allow,
        }
    }
}

fn is_schema(table: &str) -> bool {
    table.starts_with("sqlite_")
}

//! A client's connection to the database. It can't commit, and can't touch what the replica needs.

use std::collections::HashMap;
use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use rusqlite::fallible_iterator::FallibleIterator;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization, TransactionOperation};
use rusqlite::limits::Limit;
use rusqlite::{Batch, CachedStatement, Connection, MAIN_DB, Statement, TransactionState};

use crate::failure::Failure;
use crate::files::turns::lock;
use crate::statements::change::roll_back;
use crate::statements::counters::Counters;
use crate::statements::sandbox::{self, is_refused_call, refusal};
use crate::statements::words::{Verb, is_read_only_begin};

/// The longest text, blob or row. No call or answer could carry a longer one.
const VALUE_BYTES_MAX: i32 = 64 << 20;
/// A connection keeps so many prepared statements, each with a text of at most so many bytes.
const KEPT: (usize, usize) = (32, 4 << 10);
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
    /// It begins a transaction that only reads.
    pub is_read_only: bool,
    /// It changes a setting of its connection, or asks how many rows that has changed.
    pub needs_own_connection: bool,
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
    pub statement: Held<'a>,
    /// The facts about it.
    pub seen: Seen,
}

/// Lets all writes fail, or allows them again. The replica can take the database only from a connection that has a turn.
///
/// # Errors
/// Those of SQLite.
pub fn set_read_only(connection: &Connection, is_read_only: bool) -> rusqlite::Result<()> {
    connection.pragma_update(None, "query_only", is_read_only)
}

/// Returns whether the connection's transaction has read or written.
pub fn has_snapshot(connection: &Connection) -> bool {
    connection.transaction_state(Some(MAIN_DB)) != Ok(TransactionState::None)
}

/// Rolls back the connection's transaction if it holds a snapshot.
pub fn end_snapshot(connection: &Connection) {
    if has_snapshot(connection) {
        roll_back(connection);
    }
}

/// A prepared statement.
pub enum Held<'a> {
    /// It ends after its run.
    Once(Statement<'a>),
    /// Its connection keeps it.
    Kept(CachedStatement<'a>),
}

impl<'a> Deref for Held<'a> {
    type Target = Statement<'a>;

    fn deref(&self) -> &Statement<'a> {
        match self {
            Self::Once(statement) => statement,
            Self::Kept(statement) => statement,
        }
    }
}

impl DerefMut for Held<'_> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        match self {
            Self::Once(statement) => statement,
            Self::Kept(statement) => statement,
        }
    }
}

/// The call for which statements run. The handler of the call owns the value, and drops it when the client hangs up.
pub type Caller = Weak<()>;

/// A connection for clients.
#[derive(Clone)]
pub struct Client {
    /// The replica takes its lock to end a transaction that is in its way.
    pub connection: Arc<Mutex<Connection>>,
    /// The limits of its statements, and the facts about them.
    pub watched: Arc<Watched>,
    /// The values of `changes()` and `last_insert_rowid()`.
    pub counters: Counters,
    opened_at: Instant,
}

/// The state that the connection's hooks share with its owner.
pub struct Watched(Mutex<Watch>);

struct Watch {
    seen: Seen,
    is_client: bool,
    refuses_all: bool,
    statement_max: Duration,
    until: Instant,
    caller: Option<Caller>,
    snapshot_started: Instant,
    /// The snapshot must be released, because it keeps an oversized WAL from being truncated.
    is_aborted: bool,
    /// The facts about earlier statements. SQLite doesn't tell them again for one that is kept. They end with the schema's version.
    known: HashMap<String, Seen>,
    schema_version: u64,
    /// The schema or a setting may have changed. The connection then keeps no statement, and gets no further client.
    is_unusual: bool,
}

impl Client {
    /// Opens a database whose schema has this version, or a later one.
    ///
    /// # Errors
    /// Those of SQLite.
    pub fn open(path: &Path, schema_version: u64) -> rusqlite::Result<Self> {
        let mut connection = sandbox::open(path)?;
        // `TRUSTED_SCHEMA` stays on, or views couldn't search in texts. The authorizer also sees what views and triggers do.
        connection.set_limit(Limit::SQLITE_LIMIT_ATTACHED, 0)?;
        connection.set_limit(Limit::SQLITE_LIMIT_LENGTH, VALUE_BYTES_MAX)?;
        // The write-ahead log has each page of a transaction once, if SQLite keeps them in memory until it is told to write them.
        // Other pages get 200 KiB, because there are more than a thousand connections. The system's cache has them, too.
        connection.execute_batch("PRAGMA cache_size = -200; PRAGMA cache_spill = 2000000000")?;
        connection.set_prepared_statement_cache_capacity(KEPT.0);
        // The changes of a transaction go to all replicas, and come back from there.
        connection.commit_hook(Some(|| true))?;
        let watched = Arc::new(Watched(Mutex::new(Watch {
            seen: Seen::default(),
            is_client: false,
            refuses_all: false,
            statement_max: Duration::ZERO,
            until: Instant::now(),
            caller: None,
            snapshot_started: Instant::now(),
            is_aborted: false,
            known: HashMap::new(),
            schema_version,
            is_unusual: false,
        })));
        let (authorizer, clock) = (Arc::clone(&watched), Arc::clone(&watched));
        connection.authorizer(Some(move |context: AuthContext<'_>| {
            lock(&authorizer.0).authorize(context)
        }))?;
        connection.progress_handler(STEPS, Some(move || lock(&clock.0).must_end()))?;
        Ok(Self {
            counters: Counters::install(&connection)?,
            connection: Arc::new(Mutex::new(connection)),
            watched,
            opened_at: Instant::now(),
        })
    }

    /// Returns the time since it was opened.
    pub fn age(&self) -> Duration {
        self.opened_at.elapsed()
    }

    /// Returns whether statements do the same on this connection as on a new one.
    pub fn has_usual_settings(&self) -> bool {
        let connection = lock(&self.connection);
        let read = |sql| connection.query_row(sql, [], |row| row.get(0));
        let is_unusual = lock(&self.watched.0).is_unusual;
        !is_unusual || SETTINGS.iter().all(|&(sql, usual)| read(sql) == Ok(usual))
    }
}

impl Watched {
    /// Lets each of the next statements end after this time, or when this caller leaves.
    pub fn work_for(&self, caller: Option<Caller>, statement_max: Duration) {
        let mut watch = lock(&self.0);
        (watch.caller, watch.statement_max) = (caller, statement_max);
    }

    /// Records that the next statement takes a new snapshot.
    pub fn start_snapshot(&self) {
        let mut watch = lock(&self.0);
        (watch.snapshot_started, watch.is_aborted) = (Instant::now(), false);
    }

    /// Interrupts the client's statements if their snapshot is older than `age`. Returns whether
    /// the snapshot is aborted.
    pub fn abort_if_older(&self, age: Duration) -> bool {
        let mut watch = lock(&self.0);
        watch.is_aborted |= watch.snapshot_started.elapsed() > age;
        watch.is_aborted
    }

    /// Rolls back the transaction if its snapshot was aborted while the connection was in use.
    pub fn complete_abort(&self, connection: &Connection) {
        let is_aborted = std::mem::take(&mut lock(&self.0).is_aborted);
        if is_aborted {
            end_snapshot(connection);
        }
    }

    /// Returns whether nobody waits for the answer any more.
    pub fn has_caller_left(&self) -> bool {
        lock(&self.0).has_caller_left()
    }

    /// Returns whether the connection knows this version of the schema, and no statement has changed that or a setting.
    pub fn is_usual_at(&self, schema_version: u64) -> bool {
        let watch = lock(&self.0);
        !watch.is_unusual && watch.schema_version == schema_version
    }

    /// Lets the connection forget an older schema. None of its statements may run.
    ///
    /// # Errors
    /// Those of SQLite.
    pub fn move_to(&self, connection: &Connection, schema_version: u64) -> rusqlite::Result<()> {
        if self.is_usual_at(schema_version) {
            return Ok(());
        }
        lock(&self.0).is_unusual = true;
        // SQLite prepares statements with the schema that it has read last. This makes it forget that schema, and begins no read.
        connection.execute_batch("PRAGMA writable_schema = RESET")
    }

    /// Does something for a client, whose statements are watched.
    pub fn for_client<T>(&self, work: impl FnOnce() -> T) -> T {
        let mut watch = lock(&self.0);
        (watch.until, watch.is_client) = (Instant::now() + watch.statement_max, true);
        drop(watch);
        let result = work();
        lock(&self.0).is_client = false;
        result
    }

    /// Says why a statement has failed that was interrupted: the replica needed the database, unless its time was over.
    pub fn explain(&self, failure: Failure) -> Failure {
        match failure.code {
            "SQLITE_INTERRUPT" if !lock(&self.0).is_over() => Failure::turn_lost(),
            _ => failure,
        }
    }

    /// Prepares one statement of a client, or finds it among those that are kept.
    ///
    /// # Errors
    /// Those of SQLite, and if the statement is refused.
    pub fn prepare<'a>(
        &self,
        connection: &'a Connection,
        sql: &str,
    ) -> Result<Prepared<'a>, Failure> {
        let is_read_only = is_read_only_begin(sql);
        let sql = if is_read_only { "BEGIN" } else { sql };
        let mut watch = lock(&self.0);
        watch.is_unusual |= !Verb::of(sql).is_plain();
        // `rusqlite` trims a text that it keeps, also of signs that are no space for SQLite.
        let may_keep = !watch.is_unusual && sql.len() <= KEPT.1 && sql.trim() == sql.trim_ascii();
        let known = watch.known.get(sql).filter(|_| may_keep).cloned();
        drop(watch);
        let mut prepared = match known {
            Some(seen) => Prepared {
                connection,
                statement: Held::Kept(self.for_client(|| connection.prepare_cached(sql))?),
                seen,
            },
            None => {
                let prepared = self.observe(connection, || self.prepare_only(connection, sql))?;
                let prepared = prepared.expect("there is one");
                if may_keep {
                    lock(&self.0).learn(sql, &prepared.seen);
                }
                prepared
            }
        };
        prepared.seen.is_read_only = is_read_only;
        Ok(prepared)
    }

    /// `Connection::prepare` would prepare all further statements of the text, each deeper in the stack, and a `PRAGMA` acts when it
    /// is prepared.
    fn prepare_only<'a>(
        &self,
        connection: &'a Connection,
        sql: &str,
    ) -> rusqlite::Result<Option<Statement<'a>>> {
        let mut statements = Batch::new(connection, sql);
        let first = statements.next()?.ok_or(rusqlite::Error::Empty)?;
        lock(&self.0).refuses_all = true;
        let second = statements.next();
        lock(&self.0).refuses_all = false;
        match second {
            Ok(None) => Ok(Some(first)),
            _ => Err(rusqlite::Error::MultipleStatement),
        }
    }

    /// Prepares the next statement of a client's script.
    ///
    /// # Errors
    /// Those of SQLite, and if the statement is refused.
    pub fn prepare_next<'a>(
        &self,
        connection: &'a Connection,
        next: impl FnOnce() -> rusqlite::Result<Option<Statement<'a>>>,
    ) -> Result<Option<Prepared<'a>>, Failure> {
        lock(&self.0).is_unusual = true;
        self.observe(connection, next)
    }

    fn observe<'a>(
        &self,
        connection: &'a Connection,
        prepare: impl FnOnce() -> rusqlite::Result<Option<Statement<'a>>>,
    ) -> Result<Option<Prepared<'a>>, Failure> {
        lock(&self.0).seen = Seen::default();
        let statement = self.for_client(prepare);
        let mut seen = lock(&self.0).seen.clone();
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
            seen.writes |= !statement.readonly();
        }
        // A virtual table prepares writes of its own when it is first used, also for a read.
        seen.changes &= !seen.drops && seen.writes;
        seen.inserts &= seen.changes;
        Ok(Some(Prepared {
            connection,
            statement: Held::Once(statement),
            seen,
        }))
    }
}

impl Watch {
    fn has_caller_left(&self) -> bool {
        self.caller
            .as_ref()
            .is_some_and(|caller| caller.strong_count() == 0)
    }

    fn is_over(&self) -> bool {
        self.until < Instant::now() || self.has_caller_left()
    }

    fn must_end(&self) -> bool {
        self.is_client && (self.is_aborted || self.is_over())
    }

    fn learn(&mut self, sql: &str, seen: &Seen) {
        if self.known.len() >= 2 * KEPT.0 {
            self.known.clear();
        }
        self.known.insert(sql.to_owned(), seen.clone());
    }

    fn authorize(&mut self, context: AuthContext<'_>) -> Authorization {
        if !self.is_client || self.refuses_all {
            return match self.refuses_all || is_refused_call(&context) {
                true => Authorization::Deny,
                false => Authorization::Allow,
            };
        }
        let seen = &mut self.seen;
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
            // SQLite takes these for reads.
            AuthAction::Function {
                function_name: name,
            }
            | AuthAction::Pragma {
                pragma_name: name, ..
            } if name.eq_ignore_ascii_case("optimize") => {
                (seen.writes, seen.needs_own_connection) = (true, true);
            }
            AuthAction::Pragma {
                pragma_value: Some(_),
                ..
            }
            | AuthAction::Function {
                function_name: "changes" | "total_changes",
            } => seen.needs_own_connection = true,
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

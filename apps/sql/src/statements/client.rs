//! A restricted SQLite connection for clients. The connection cannot commit transactions, and
//! cannot change anything that replication depends on.

use std::collections::HashMap;
use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization, TransactionOperation};
use rusqlite::limits::Limit;
use rusqlite::{CachedStatement, Connection, MAIN_DB, Statement, TransactionState};

use crate::codes;
use crate::failure::Failure;
use crate::statements::alter_column::AlterColumn;
use crate::statements::change::roll_back;
use crate::statements::counters::Counters;
use crate::statements::ffi::cache_bytes;
use crate::statements::keywords::{Verb, is_read_only_begin};
use crate::statements::memory;
use crate::statements::sandbox::{self, STEPS, is_rejected_call, rejection};
use crate::statements::script::{Parsed, Script};
use crate::statements::temp_files::TempBudget;
use crate::statements::tokens::is_vacuum;

/// The maximum size of a string, blob or row. A larger value would not fit in a request or
/// response.
const VALUE_BYTES_MAX: i32 = 64 << 20;
/// The capacity of a connection's statement cache.
const CACHE_CAPACITY: usize = 32;
/// The maximum SQL length of a cached statement.
const CACHED_SQL_BYTES_MAX: usize = 4 << 10;
/// The connection settings that a client can change, with their default values.
const SETTINGS: &[(&str, i64)] = &[
    ("PRAGMA analysis_limit", 0),
    ("PRAGMA busy_timeout", 5_000),
    ("PRAGMA defer_foreign_keys", 0),
    ("PRAGMA foreign_keys", 1),
    ("PRAGMA ignore_check_constraints", 0),
    ("PRAGMA legacy_alter_table", 0),
    ("PRAGMA read_uncommitted", 0),
    ("PRAGMA recursive_triggers", 0),
    ("PRAGMA reverse_unordered_selects", 0),
    // `PRAGMA case_sensitive_like` cannot be read.
    ("SELECT 'a' LIKE 'A'", 1),
];

/// The effect of a statement on the transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Kind {
    /// The statement reads or changes data.
    #[default]
    Plain,
    /// `BEGIN`.
    Begin,
    /// `COMMIT` or `END`.
    Commit,
    /// `ROLLBACK`, but not to a savepoint.
    RollBack,
    /// `SAVEPOINT`, `RELEASE` or `ROLLBACK TO`.
    Savepoint,
    /// `VACUUM`, which is its own transaction.
    Vacuum,
}

/// The properties of a statement, as reported by SQLite's authorizer during preparation.
#[derive(Clone, Debug, Default)]
pub struct StatementInfo {
    /// The effect on the transaction.
    pub kind: Kind,
    /// Whether it may write to the database.
    pub writes: bool,
    /// Whether it inserts rows.
    pub inserts: bool,
    /// Whether it changes rows.
    pub changes: bool,
    /// Whether it begins a read-only transaction.
    pub is_read_only: bool,
    /// Whether the statement changes a connection setting or reads the connection's change
    /// counters.
    pub needs_own_connection: bool,
    /// Whether `changes()` refers to an earlier statement, rather than to a step of a trigger.
    pub reads_earlier_changes: bool,
    /// The schema change to run instead of the statement, which is then only a placeholder.
    pub alter_column: Option<AlterColumn>,
    /// Whether the statement drops a table or view, which SQLite also reports as a deletion of
    /// rows.
    drops: bool,
    /// The latest step of a trigger that changes rows.
    trigger_step: Option<TriggerStep>,
    /// Whether that trigger has an earlier step, whose row count `changes()` then returns.
    has_earlier_step: bool,
    /// The reason why it is denied.
    rejection: Option<String>,
}

/// A statement in the body of a trigger.
#[derive(Clone, Debug, PartialEq, Eq)]
struct TriggerStep {
    trigger: String,
    table: String,
    is_insert: bool,
}

impl StatementInfo {
    /// The authorizer reports an `UPDATE` once per column, so equal steps count as one.
    fn add_trigger_step(&mut self, step: TriggerStep) {
        if let Some(last) = self.trigger_step.as_ref().filter(|last| **last != step) {
            self.has_earlier_step = last.trigger == step.trigger;
        }
        self.trigger_step = Some(step);
    }
}

/// A client's statement.
pub struct Prepared<'a> {
    /// The connection on which it will run.
    pub connection: &'a Connection,
    /// The statement.
    pub statement: StatementHandle<'a>,
    /// The statement's properties.
    pub info: StatementInfo,
}

/// Disables or enables writes on a connection. Only the connection that holds the write permit may
/// write, because the state machine cannot preempt any other connection.
///
/// # Errors
/// Returns an error if a SQLite operation fails.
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
pub enum StatementHandle<'a> {
    /// A statement that is finalized after use.
    Uncached(Statement<'a>),
    /// A statement from the connection's cache.
    Cached(CachedStatement<'a>),
}

impl<'a> Deref for StatementHandle<'a> {
    type Target = Statement<'a>;

    fn deref(&self) -> &Statement<'a> {
        match self {
            Self::Uncached(statement) => statement,
            Self::Cached(statement) => statement,
        }
    }
}

impl DerefMut for StatementHandle<'_> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        match self {
            Self::Uncached(statement) => statement,
            Self::Cached(statement) => statement,
        }
    }
}

/// A handle that shows whether a request's client is still connected. The request handler owns the
/// strong reference, and drops it when the client disconnects.
pub type Caller = Weak<()>;

/// A connection for clients.
#[derive(Clone)]
pub struct Client {
    /// The SQLite connection. The state machine locks the connection to roll back a client
    /// transaction that prevents it from applying an entry.
    pub connection: Arc<Mutex<Connection>>,
    /// The limits and properties of its statements.
    pub hooks: Arc<HookState>,
    /// The values of `changes()` and `last_insert_rowid()`.
    pub counters: Counters,
    opened_at: Instant,
}

/// The state that the connection's hooks share with its owner.
pub struct HookState(Mutex<State>);

struct State {
    info: StatementInfo,
    is_client: bool,
    rejects_all: bool,
    temp: TempBudget,
    statement_timeout: Duration,
    deadline: Instant,
    caller: Option<Caller>,
    snapshot_started: Instant,
    /// Whether the read snapshot must be released because it keeps an oversized WAL from being
    /// truncated.
    is_aborted: bool,
    /// The properties of previously prepared statements, which are stored because the authorizer
    /// does not run for cached statements. They are valid only until the schema version changes.
    cached_info: HashMap<String, StatementInfo>,
    schema_version: u64,
    /// Whether the schema or a setting may have changed. If so, the connection caches no statements
    /// and is not reused.
    is_modified: bool,
}

impl Client {
    /// Opens a database whose schema is at `schema_version` or later.
    ///
    /// # Errors
    /// Returns an error if a SQLite operation fails.
    pub fn open(path: &Path, schema_version: u64, temp: TempBudget) -> rusqlite::Result<Self> {
        let mut connection = sandbox::open(path)?;
        sandbox::reject_double_quoted_strings(&connection)?;
        // `TRUSTED_SCHEMA` stays on, because views need it for full-text search. The authorizer
        // also checks views and triggers.
        connection.set_limit(Limit::SQLITE_LIMIT_ATTACHED, 0)?;
        connection.set_limit(Limit::SQLITE_LIMIT_LENGTH, VALUE_BYTES_MAX)?;
        // With cache spills disabled, each page of a transaction is written to the WAL only once.
        // The cache for clean pages is only 200 KiB, because there can be over a thousand
        // connections and the OS also caches those pages.
        connection.execute_batch("PRAGMA cache_size = -200; PRAGMA cache_spill = 2000000000")?;
        connection.set_prepared_statement_cache_capacity(CACHE_CAPACITY);
        // Block local commits, because changes take effect only through the Raft log.
        connection.commit_hook(Some(|| true))?;
        let hooks = Arc::new(HookState(Mutex::new(State {
            info: StatementInfo::default(),
            is_client: false,
            rejects_all: false,
            temp,
            statement_timeout: Duration::ZERO,
            deadline: Instant::now(),
            caller: None,
            snapshot_started: Instant::now(),
            is_aborted: false,
            cached_info: HashMap::new(),
            schema_version,
            is_modified: false,
        })));
        let authorizer = Arc::clone(&hooks);
        connection.authorizer(Some(move |context: AuthContext<'_>| {
            authorizer.0.lock().authorize(context)
        }))?;
        connection.progress_handler(STEPS, Some(hooks.interrupt_check()))?;
        Ok(Self {
            counters: Counters::install(&connection)?,
            connection: Arc::new(Mutex::new(connection)),
            hooks,
            opened_at: Instant::now(),
        })
    }

    /// Returns the time since the connection was opened.
    pub fn age(&self) -> Duration {
        self.opened_at.elapsed()
    }

    /// Returns whether all settings that affect statements have their default values on this
    /// connection.
    pub fn has_default_settings(&self) -> bool {
        let connection = self.connection.lock();
        let read = |sql| connection.query_row(sql, [], |row| row.get(0));
        let is_modified = self.hooks.0.lock().is_modified;
        !is_modified
            || SETTINGS
                .iter()
                .all(|&(sql, default)| read(sql) == Ok(default))
    }
}

impl HookState {
    /// Configures subsequent statements to be interrupted after running for `statement_timeout`, or
    /// when `caller` disconnects.
    pub fn set_interrupt(&self, caller: Option<Caller>, statement_timeout: Duration) {
        let mut state = self.0.lock();
        state.caller = caller;
        state.statement_timeout = statement_timeout;
    }

    /// Returns a progress handler that interrupts the client's statements.
    pub fn interrupt_check(self: &Arc<Self>) -> impl Fn() -> bool + Send + use<> {
        let state = Arc::clone(self);
        move || state.0.lock().should_interrupt()
    }

    /// Records that the next statement takes a new snapshot.
    pub fn start_snapshot(&self) {
        let mut state = self.0.lock();
        state.snapshot_started = Instant::now();
        state.is_aborted = false;
    }

    /// Interrupts the client's statements if their snapshot is older than `age`. Returns whether
    /// the snapshot is aborted.
    pub fn abort_if_older(&self, age: Duration) -> bool {
        let mut state = self.0.lock();
        state.is_aborted |= state.snapshot_started.elapsed() > age;
        state.is_aborted
    }

    /// Rolls back the transaction if its snapshot was aborted while the connection was in use.
    pub fn complete_abort(&self, connection: &Connection) {
        let is_aborted = std::mem::take(&mut self.0.lock().is_aborted);
        if is_aborted {
            end_snapshot(connection);
        }
    }

    /// Returns whether the client has disconnected.
    pub fn is_canceled(&self) -> bool {
        self.0.lock().is_canceled()
    }

    /// Returns whether the connection is at this schema version, and no statement has changed the
    /// schema or a setting.
    pub fn is_unmodified_at(&self, schema_version: u64) -> bool {
        let state = self.0.lock();
        !state.is_modified && state.schema_version == schema_version
    }

    /// Discards the connection's cached schema if it may be outdated. No statement may be running.
    ///
    /// # Errors
    /// Returns an error if a SQLite operation fails.
    pub fn refresh_schema(
        &self,
        connection: &Connection,
        schema_version: u64,
    ) -> rusqlite::Result<()> {
        if self.is_unmodified_at(schema_version) {
            return Ok(());
        }
        self.0.lock().is_modified = true;
        // SQLite prepares statements against its cached schema, which may be outdated. This pragma
        // discards the cached schema without starting a read transaction.
        connection.execute_batch("PRAGMA writable_schema = RESET")
    }

    /// Runs `work` with the authorizer, the timeout, and the memory and disk limits for client
    /// statements enabled.
    pub fn for_client<T>(&self, work: impl FnOnce() -> T) -> T {
        let mut state = self.0.lock();
        state.deadline = Instant::now() + state.statement_timeout;
        state.is_client = true;
        let temp = state.temp.clone();
        drop(state);
        let result = temp.charge(|| memory::limited(work));
        self.0.lock().is_client = false;
        result
    }

    /// Like [`for_client`](Self::for_client), but the earlier changes of the transaction count
    /// toward the memory limit.
    pub fn in_transaction<T>(&self, connection: &Connection, work: impl FnOnce() -> T) -> T {
        self.for_client(|| {
            memory::charge(cache_bytes(connection));
            work()
        })
    }

    /// Replaces an interrupt error with a more specific error. If the statement did not time out
    /// and its client is still connected, the statement was preempted by the state machine.
    pub fn explain(&self, failure: Failure) -> Failure {
        match failure.code {
            codes::SQLITE_INTERRUPT if !self.0.lock().is_timed_out_or_canceled() => {
                Failure::write_permit_lost()
            }
            _ => failure,
        }
    }

    /// Prepares a single client statement, or takes it from the cache.
    ///
    /// # Errors
    /// Returns an error if the statement is denied, or a SQLite operation fails.
    pub fn prepare<'a>(
        &self,
        connection: &'a Connection,
        sql: &str,
    ) -> Result<Prepared<'a>, Failure> {
        let is_read_only = is_read_only_begin(sql);
        let sql = if is_read_only { "BEGIN" } else { sql };
        let mut state = self.0.lock();
        state.is_modified |= !Verb::of(sql).is_plain();
        // Do not cache SQL that starts or ends with Unicode whitespace. `rusqlite` trims such
        // characters before caching a statement, but SQLite does not treat them as whitespace.
        let is_cacheable = !state.is_modified
            && sql.len() <= CACHED_SQL_BYTES_MAX
            && sql.trim() == sql.trim_ascii();
        let cached_info = state.cached_info.get(sql).filter(|_| is_cacheable).cloned();
        drop(state);
        let mut prepared = match cached_info {
            Some(info) => Prepared {
                connection,
                statement: StatementHandle::Cached(
                    self.for_client(|| connection.prepare_cached(sql))?,
                ),
                info,
            },
            None => {
                let prepared = self.observe(connection, || self.prepare_only(connection, sql))?;
                let prepared = prepared.expect("SQL should contain a statement");
                if is_cacheable {
                    self.0.lock().cache_info(sql, &prepared.info);
                }
                prepared
            }
        };
        prepared.info.is_read_only = is_read_only;
        Ok(prepared)
    }

    /// Prepares only the first statement in the SQL text. `Connection::prepare` would also prepare
    /// the remaining statements recursively, and a `PRAGMA` takes effect as soon as it is prepared.
    fn prepare_only<'a>(
        &self,
        connection: &'a Connection,
        sql: &str,
    ) -> rusqlite::Result<Option<Parsed<'a>>> {
        let mut statements = Script::new(connection, sql);
        let first = statements.prepare_next()?.ok_or(rusqlite::Error::Empty)?;
        self.0.lock().rejects_all = true;
        let second = statements.prepare_next();
        self.0.lock().rejects_all = false;
        match second {
            Ok(None) => Ok(Some(first)),
            _ => Err(rusqlite::Error::MultipleStatement),
        }
    }

    /// Prepares the next statement of a client's script.
    ///
    /// # Errors
    /// Returns an error if the statement is denied, or a SQLite operation fails.
    pub fn prepare_next<'a>(
        &self,
        connection: &'a Connection,
        next: impl FnOnce() -> rusqlite::Result<Option<Parsed<'a>>>,
    ) -> Result<Option<Prepared<'a>>, Failure> {
        self.0.lock().is_modified = true;
        self.observe(connection, next)
    }

    fn observe<'a>(
        &self,
        connection: &'a Connection,
        prepare: impl FnOnce() -> rusqlite::Result<Option<Parsed<'a>>>,
    ) -> Result<Option<Prepared<'a>>, Failure> {
        self.0.lock().info = StatementInfo::default();
        let statement = self.for_client(prepare);
        let mut info = self.0.lock().info.clone();
        if let Some(rejection) = info.rejection {
            return Err(Failure::new(codes::SQLITE_AUTH, rejection));
        }
        let Some((statement, alter_column)) = statement? else {
            return Ok(None);
        };
        sandbox::check_data_version(&statement)?;
        if statement.is_explain() != 0 {
            // For `EXPLAIN`, the authorizer reported the actions of the statement being explained,
            // which is not executed.
            info = StatementInfo::default();
        } else {
            info.writes |= !statement.readonly();
        }
        if alter_column.is_some() {
            info.writes = true;
            info.needs_own_connection = true;
            info.alter_column = alter_column;
        } else if info.writes
            && !info.changes
            && is_vacuum(&statement.expanded_sql().unwrap_or_default())?
        {
            info.kind = Kind::Vacuum;
        }
        // A virtual table prepares its own write statements on first use, even for a read.
        info.changes &= !info.drops && info.writes;
        info.inserts &= info.changes;
        Ok(Some(Prepared {
            connection,
            statement: StatementHandle::Uncached(statement),
            info,
        }))
    }
}

impl State {
    fn is_canceled(&self) -> bool {
        self.caller
            .as_ref()
            .is_some_and(|caller| caller.strong_count() == 0)
    }

    fn is_timed_out_or_canceled(&self) -> bool {
        self.deadline < Instant::now() || self.is_canceled()
    }

    fn should_interrupt(&self) -> bool {
        self.is_client && (self.is_aborted || self.is_timed_out_or_canceled())
    }

    fn cache_info(&mut self, sql: &str, info: &StatementInfo) {
        if self.cached_info.len() >= 2 * CACHE_CAPACITY {
            self.cached_info.clear();
        }
        self.cached_info.insert(sql.to_owned(), info.clone());
    }

    fn authorize(&mut self, context: AuthContext<'_>) -> Authorization {
        if !self.is_client || self.rejects_all {
            return if self.rejects_all || is_rejected_call(&context) {
                Authorization::Deny
            } else {
                Authorization::Allow
            };
        }
        let info = &mut self.info;
        let is_direct = context.accessor.is_none();
        match context.action {
            AuthAction::Transaction { operation } => {
                info.kind = match operation {
                    TransactionOperation::Begin => Kind::Begin,
                    TransactionOperation::Rollback => Kind::RollBack,
                    _ => Kind::Commit,
                };
            }
            AuthAction::Savepoint { .. } => info.kind = Kind::Savepoint,
            AuthAction::Insert { table_name } if is_direct && !is_schema(table_name) => {
                info.inserts = true;
                info.changes = true;
            }
            AuthAction::Delete { table_name } | AuthAction::Update { table_name, .. }
                if is_direct && !is_schema(table_name) =>
            {
                info.changes = true;
            }
            AuthAction::Insert { table_name }
            | AuthAction::Update { table_name, .. }
            | AuthAction::Delete { table_name } => {
                if let Some(trigger) = context.accessor {
                    info.add_trigger_step(TriggerStep {
                        trigger: trigger.to_owned(),
                        table: table_name.to_owned(),
                        is_insert: matches!(context.action, AuthAction::Insert { .. }),
                    });
                }
            }
            AuthAction::DropTable { .. }
            | AuthAction::DropView { .. }
            | AuthAction::DropVtable { .. } => info.drops = true,
            // SQLite classifies these as reads.
            AuthAction::Function {
                function_name: name,
            }
            | AuthAction::Pragma {
                pragma_name: name, ..
            } if name.eq_ignore_ascii_case("optimize") => {
                info.writes = true;
                info.needs_own_connection = true;
            }
            AuthAction::Pragma {
                pragma_value: Some(_),
                ..
            } => info.needs_own_connection = true,
            AuthAction::Function {
                function_name: "changes",
            } => {
                info.needs_own_connection = true;
                let trigger = info.trigger_step.as_ref().map(|step| step.trigger.as_str());
                info.reads_earlier_changes |= !info.has_earlier_step || trigger != context.accessor;
            }
            _ => {}
        }
        info.rejection = info.rejection.take().or_else(|| rejection(&context));
        match info.rejection {
            Some(_) => Authorization::Deny,
            None => Authorization::Allow,
        }
    }
}

fn is_schema(table: &str) -> bool {
    table.starts_with("sqlite_")
}

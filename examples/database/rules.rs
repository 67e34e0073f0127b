//! The restrictions that make a client's SQL deterministic, and that limit its cost.

use rusqlite::Connection;
use rusqlite::functions::FunctionFlags;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::limits::Limit;

/// The allowed functions, none of which reads a clock, a random number or the connection's state.
/// The JSON functions are missing because they can corrupt an index: they treat a value differently
/// before and after it is stored.
const FUNCTIONS: &str = "abs avg char coalesce concat concat_ws count dense_rank glob group_concat \
    hex ifnull iif instr lag lead length like lower ltrim max min nullif rank replace round \
    row_number rtrim sign substr substring sum total trim typeof unhex unicode upper";

pub const ROW_BYTES_MAX: i32 = 64 << 10;

/// These limit the cost of one instruction, and the depth of SQLite's recursion on our stack.
const LIMITS: [(Limit, i32); 7] = [
    (Limit::SQLITE_LIMIT_LENGTH, ROW_BYTES_MAX),
    (Limit::SQLITE_LIMIT_SQL_LENGTH, 10_000),
    (Limit::SQLITE_LIMIT_LIKE_PATTERN_LENGTH, 100),
    (Limit::SQLITE_LIMIT_COLUMN, 64),
    (Limit::SQLITE_LIMIT_EXPR_DEPTH, 20),
    (Limit::SQLITE_LIMIT_COMPOUND_SELECT, 10),
    (Limit::SQLITE_LIMIT_TRIGGER_DEPTH, 10),
];

/// A statement's last steps are not counted, so this is less than what it takes to write a row.
pub const STEPS_PER_CHECK: i32 = 4;

/// Sets the limits, and disables all functions except for the allowed ones.
pub fn restrict(connection: &Connection) -> rusqlite::Result<()> {
    let mut functions: Vec<(String, i32)> = Vec::new();
    connection.pragma_query(None, "function_list", |row| {
        functions.push((row.get("name")?, row.get("narg")?));
        Ok(())
    })?;
    // Unlike the authorizer, this also covers the expressions that are stored in the schema.
    for (name, arguments) in functions {
        if !FUNCTIONS.split(' ').any(|allowed| allowed == name) {
            let message = format!("function {name}() is not allowed");
            let flags = FunctionFlags::SQLITE_UTF8;
            connection.create_scalar_function(&*name, arguments.max(-1), flags, move |_| {
                Err::<bool, _>(rusqlite::Error::UserFunctionError(message.clone().into()))
            })?;
        }
    }
    for (limit, value) in LIMITS {
        connection.set_limit(limit, value)?;
    }
    Ok(())
}

/// Follows one request through SQLite's hooks.
#[derive(Default)]
pub struct Monitor {
    /// The instructions of SQLite's virtual machine. Unlike a timeout, their limit ends a statement
    /// at the same point on every replica.
    steps: i32,
    steps_max: i32,
    has_one_statement: bool,
    /// Whether the current statement creates a table, an index or a trigger.
    creates: bool,
    creates_table: bool,
    changes_schema: bool,
    /// The first rule that the request has broken.
    violation: Option<String>,
}

impl Monitor {
    pub fn new(steps_max: i32, statements: usize) -> Self {
        Self { steps_max, has_one_statement: statements == 1, ..Self::default() }
    }

    pub fn start_statement(&mut self) {
        self.creates = false;
        self.creates_table = false;
    }

    /// Denies every action that it does not list.
    pub fn authorize(&mut self, context: AuthContext<'_>) -> Authorization {
        use AuthAction::*;
        let denied = match context.action {
            // It exists only in this connection.
            _ if context.database_name == Some("temp") => "the temporary schema",
            // An exhausted sequence has the same error code as a full disk.
            CreateTable { table_name: "sqlite_sequence" } => "AUTOINCREMENT",
            // It would store the random names that SQLite gives to duplicate columns.
            Select if self.creates_table => "CREATE TABLE ... AS SELECT",
            Select
            | Read { .. }
            | Recursive
            | Function { .. }
            | Insert { .. }
            | Update { .. }
            | Delete { .. } => return Authorization::Allow,
            CreateTable { .. } | CreateIndex { .. } | Reindex { .. } | CreateTrigger { .. } => {
                self.creates = true;
                self.creates_table |= matches!(context.action, CreateTable { .. });
                self.changes_schema = true;
                return Authorization::Allow;
            }
            DropTable { .. } | DropIndex { .. } | DropTrigger { .. } => {
                self.changes_schema = true;
                return Authorization::Allow;
            }
            // It can call the original functions, and change the meaning of an existing index.
            AlterTable { .. } => "ALTER TABLE",
            // No limit applies to the depth of nested views.
            CreateView { .. } => "CREATE VIEW",
            Pragma { .. } => "PRAGMA",
            Transaction { .. } | Savepoint { .. } => "transaction control",
            _ => "this kind of statement",
        };
        self.violation.get_or_insert_with(|| format!("{denied} is not allowed"));
        Authorization::Deny
    }

    /// Returns whether the statement must be interrupted. A lone `CREATE INDEX` has no limit,
    /// because it reads each row only once, and a client cannot split it into smaller requests.
    pub fn count_steps(&mut self) -> bool {
        if !(self.creates && self.has_one_statement) {
            self.steps += STEPS_PER_CHECK;
        }
        if self.steps > self.steps_max {
            let message = format!("the request is too long (limit: {} steps)", self.steps_max);
            self.violation.get_or_insert(message);
        }
        self.violation.is_some()
    }

    /// Once a table has the largest rowid, SQLite chooses the next ones at random.
    pub fn check_rowid(&mut self, rowid: i64) {
        if rowid == i64::MAX {
            self.violation.get_or_insert_with(|| format!("rowid {rowid} is not allowed"));
        }
    }

    pub fn creates(&self) -> bool {
        self.creates
    }

    pub fn changes_schema(&self) -> bool {
        self.changes_schema
    }

    pub fn violation(&self) -> Option<String> {
        self.violation.clone()
    }
}

//! Restrictions on untrusted SQL, both in client statements and in the schema of an uploaded file.
//! Such SQL may access its own database, but not other files or process memory.

use std::path::Path;

use rusqlite::config::DbConfig;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::limits::Limit;
use rusqlite::{Connection, Statement};

use crate::codes;
use crate::failure::Failure;
use crate::files::pages;
use crate::statements::regexp::PATTERN_BYTES_MAX;
use crate::statements::tokens::Tokens;
use crate::statements::{regexp, series};

/// The number of SQLite VM steps between interrupt checks. The number is low because a single step
/// can call a slow function.
pub const STEPS: i32 = 100;
/// The denied functions. SQLite itself rejects `load_extension`, with the same error as sqld.
const FORBIDDEN_FUNCTIONS: &[&str] = &[
    // This function reads and sets function pointers. If its arguments are bound parameters, no
    // SQLite setting can disable that behavior.
    "fts3_tokenizer",
    "sqlite_log",
    // Debugging functions. A view can make `rtreecheck` recurse until the stack overflows.
    "rtreecheck",
    "rtreedepth",
    "rtreenode",
];
/// The virtual table modules that clients may use.
const MODULES: &[&str] = &[
    "dbstat",
    "fts3",
    "fts3tokenize",
    "fts4",
    "fts4aux",
    "fts5",
    "fts5vocab",
    "rtree",
    "rtree_i32",
];
/// The allowed pragmas, which are read-only or affect only the connection. Other pragmas could
/// break replication.
const PRAGMAS: &[&str] = &[
    "analysis_limit",
    "application_id",
    "busy_timeout",
    "case_sensitive_like",
    "collation_list",
    "compile_options",
    "data_version",
    "database_list",
    "defer_foreign_keys",
    "encoding",
    "foreign_key_check",
    "foreign_key_list",
    "foreign_keys",
    "freelist_count",
    "function_list",
    "ignore_check_constraints",
    "index_info",
    "index_list",
    "index_xinfo",
    "integrity_check",
    "legacy_alter_table",
    "module_list",
    "optimize",
    "page_count",
    "pragma_list",
    "quick_check",
    "read_uncommitted",
    "recursive_triggers",
    "reverse_unordered_selects",
    "schema_version",
    "table_info",
    "table_list",
    "table_xinfo",
    "user_version",
];
/// The pragmas that are allowed only without a value.
const PRAGMAS_TO_READ: &[&str] = &["auto_vacuum", "journal_mode", "page_size", "synchronous"];

/// Opens a connection on which no statement can directly write pages, the schema, or shadow tables.
///
/// # Errors
/// Returns an error if a SQLite operation fails.
pub fn open(path: &Path) -> rusqlite::Result<Connection> {
    let connection = pages::connect(path)?;
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true)?;
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_FTS3_TOKENIZER, false)?;
    connection.set_limit(Limit::SQLITE_LIMIT_LIKE_PATTERN_LENGTH, PATTERN_BYTES_MAX)?;
    regexp::register(&connection)?;
    series::register(&connection)?;
    Ok(connection)
}

/// Opens a connection for the replica's own statements on an untrusted schema. Denied functions
/// are rejected, and a statement is interrupted once `should_interrupt` returns `true`.
///
/// # Errors
/// Returns an error if a SQLite operation fails.
pub fn open_internal(
    path: &Path,
    should_interrupt: impl FnMut() -> bool + Send + 'static,
) -> rusqlite::Result<Connection> {
    let mut connection = open(path)?;
    connection.authorizer(Some(|context: AuthContext<'_>| {
        if is_rejected_call(&context) {
            Authorization::Deny
        } else {
            Authorization::Allow
        }
    }))?;
    connection.progress_handler(STEPS, Some(should_interrupt))?;
    Ok(connection)
}

/// Makes an unknown column in double quotes an error. By default, SQLite reads it as a string. An
/// existing schema with such strings still loads, but `VACUUM` needs the default to copy it.
///
/// # Errors
/// Returns an error if a SQLite operation fails.
pub fn reject_double_quoted_strings(connection: &Connection) -> rusqlite::Result<()> {
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DQS_DML, false)?;
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DQS_DDL, false)?;
    Ok(())
}

/// Returns whether the action calls a denied function. The replica's own statements can cause such
/// a call through a trigger or a virtual table.
pub fn is_rejected_call(context: &AuthContext<'_>) -> bool {
    match context.action {
        AuthAction::Function { function_name } => is_listed(FORBIDDEN_FUNCTIONS, function_name),
        _ => false,
    }
}

/// Returns the reason why a client's action is denied, or `None` if it is allowed. Unlisted actions
/// are denied.
pub fn rejection(context: &AuthContext<'_>) -> Option<String> {
    let subject = match context.action {
        // Creating any temporary object inserts it into the `temp` schema.
        AuthAction::Insert { .. } if context.database_name == Some("temp") => {
            "a temporary table, view or trigger".to_owned()
        }
        AuthAction::Function { function_name } if is_rejected_call(context) => {
            format!("{function_name}()")
        }
        // These values span the lifetime of a connection, which a stream does not keep.
        AuthAction::Function {
            function_name: "total_changes",
        } => "total_changes()".to_owned(),
        AuthAction::Read { table_name, .. }
            if table_name.eq_ignore_ascii_case("pragma_data_version") =>
        {
            "PRAGMA data_version".to_owned()
        }
        AuthAction::CreateVtable { module_name, .. } if !is_listed(MODULES, module_name) => {
            format!("the module {module_name}")
        }
        AuthAction::Pragma {
            pragma_name,
            pragma_value,
        } => {
            if is_allowed_pragma(pragma_name, pragma_value) {
                return None;
            } else {
                format!("PRAGMA {}", pragma_name.to_ascii_lowercase())
            }
        }
        AuthAction::AlterTable { .. }
        | AuthAction::Analyze { .. }
        | AuthAction::CreateIndex { .. }
        | AuthAction::CreateTable { .. }
        | AuthAction::CreateTrigger { .. }
        | AuthAction::CreateView { .. }
        | AuthAction::CreateVtable { .. }
        | AuthAction::Delete { .. }
        | AuthAction::DropIndex { .. }
        | AuthAction::DropTable { .. }
        | AuthAction::DropTrigger { .. }
        | AuthAction::DropView { .. }
        | AuthAction::DropVtable { .. }
        | AuthAction::Function { .. }
        | AuthAction::Insert { .. }
        | AuthAction::Read { .. }
        | AuthAction::Recursive
        | AuthAction::Reindex { .. }
        | AuthAction::Savepoint { .. }
        | AuthAction::Select
        | AuthAction::Transaction { .. }
        | AuthAction::Update { .. } => return None,
        // `ATTACH` is reported as an unknown action if its file name is not a literal.
        _ => "ATTACH and temporary objects".to_owned(),
    };
    Some(format!("{subject} cannot be used on a replicated database"))
}

/// Rejects a client's `PRAGMA data_version`, whose values are comparable only on one connection.
/// The authorizer must allow this pragma, because FTS5 uses it internally.
///
/// # Errors
/// Returns an error if the statement is that pragma.
pub fn check_data_version(statement: &Statement<'_>) -> Result<(), Failure> {
    let sql = || statement.expanded_sql().unwrap_or_default();
    if statement.column_name(0) == Ok("data_version")
        && Tokens::of_statement(&sql()).accept("PRAGMA")
    {
        let text = "PRAGMA data_version cannot be used on a replicated database";
        return Err(Failure::new(codes::SQLITE_AUTH, text));
    }
    Ok(())
}

fn is_allowed_pragma(name: &str, value: Option<&str>) -> bool {
    let reads = value.is_none() && is_listed(PRAGMAS_TO_READ, name);
    // Applications often request WAL mode, which is already enabled.
    let is_wal = name.eq_ignore_ascii_case("journal_mode")
        && value.is_some_and(|value| value.eq_ignore_ascii_case("wal"));
    reads || is_wal || is_listed(PRAGMAS, name)
}

fn is_listed(names: &[&str], name: &str) -> bool {
    names.iter().any(|listed| listed.eq_ignore_ascii_case(name))
}

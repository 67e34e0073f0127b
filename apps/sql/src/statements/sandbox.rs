//! The limits for SQL from outside, in a statement or in the schema of a file. It may reach the database, and no other file or memory.

use std::path::Path;

use rusqlite::Connection;
use rusqlite::config::DbConfig;
use rusqlite::hooks::{AuthAction, AuthContext};
use rusqlite::limits::Limit;

use crate::files::pages;

/// The longest pattern of `LIKE` and `GLOB`, in bytes. SQLite calls itself for each wildcard, and its own limit overflows the stack.
const PATTERN_BYTES_MAX: i32 = 5_000;
/// These functions are refused. SQLite itself refuses `load_extension`, with the error that clients know from libSQL.
const FUNCTIONS_REFUSED: &[&str] = &[
    // It tells and sets addresses of code. No setting turns that off for bound values.
    "fts3_tokenizer",
    "sqlite_log",
    // These are for debugging. A view can make the first call itself until the stack overflows.
    "rtreecheck",
    "rtreedepth",
    "rtreenode",
];
/// Clients may create virtual tables of these modules.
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
/// These read, or count only for the connection. Others could change what the replica relies on.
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
/// These only read without a value.
const PRAGMAS_TO_READ: &[&str] = &["auto_vacuum", "journal_mode", "page_size", "synchronous"];

/// Opens a database on which no statement can write pages, the schema, or the inner tables of a virtual table.
///
/// # Errors
/// Those of SQLite.
pub fn open(path: &Path) -> rusqlite::Result<Connection> {
    let connection = pages::connect(path)?;
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true)?;
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_FTS3_TOKENIZER, false)?;
    connection.set_limit(Limit::SQLITE_LIMIT_LIKE_PATTERN_LENGTH, PATTERN_BYTES_MAX)?;
    Ok(connection)
}

/// Returns whether this is the call of a refused function. The replica's own statements can cause one, through a trigger or a virtual table.
pub fn is_refused_call(context: &AuthContext<'_>) -> bool {
    matches!(context.action, AuthAction::Function { function_name } if has(FUNCTIONS_REFUSED, function_name))
}

/// Returns why a client may not do this, or `None` if it may. An action that is not listed here is refused.
pub fn refusal(context: &AuthContext<'_>) -> Option<String> {
    let what = match context.action {
        // Each way to create something temporary inserts it into the schema of `temp`.
        AuthAction::Insert { .. } if context.database_name == Some("temp") => {
            "a temporary table, view or trigger".to_owned()
        }
        AuthAction::Function { function_name } if is_refused_call(context) => {
            format!("{function_name}()")
        }
        AuthAction::CreateVtable { module_name, .. } if !has(MODULES, module_name) => {
            format!("the module {module_name}")
        }
        AuthAction::Pragma {
            pragma_name,
            pragma_value,
        } => match is_allowed_pragma(pragma_name, pragma_value) {
            true => return None,
            false => format!("PRAGMA {}", pragma_name.to_ascii_lowercase()),
        },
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
        // `ATTACH` is an unknown action if its file is not a literal. `VACUUM` attaches a file, too.
        _ => "ATTACH, VACUUM and temporary objects".to_owned(),
    };
    Some(format!("{what} can't be used on a replicated database"))
}

fn is_allowed_pragma(name: &str, value: Option<&str>) -> bool {
    let reads = value.is_none() && has(PRAGMAS_TO_READ, name);
    // Programs for SQLite often ask for what is the case here anyway.
    let is_so = name.eq_ignore_ascii_case("journal_mode")
        && value.is_some_and(|value| value.eq_ignore_ascii_case("wal"));
    reads || is_so || has(PRAGMAS, name)
}

fn has(names: &[&str], name: &str) -> bool {
    names.iter().any(|listed| listed.eq_ignore_ascii_case(name))
}

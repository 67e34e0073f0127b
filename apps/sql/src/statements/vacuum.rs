//! `VACUUM`. SQLite's implementation commits locally, so the leader instead writes a compact copy
//! of the database and replicates it like an import.

use std::sync::Arc;

use crate::failure::Failure;
use crate::files::database::Database;
use crate::service::Service;
use crate::statements::client::HookState;
use crate::statements::replacement::{Base, Replacement};
use crate::statements::sandbox;
use crate::statements::tokens::Tokens;

/// Returns whether a valid statement is a `VACUUM`. SQLite's authorizer does not report this.
///
/// # Errors
/// Returns an error for `VACUUM INTO`, which would write to another file.
pub fn is_vacuum(sql: &str) -> Result<bool, Failure> {
    let mut tokens = Tokens::of_statement(sql);
    let is_vacuum = tokens.accept("VACUUM");
    if is_vacuum && tokens.any(|token| token.eq_ignore_ascii_case("INTO")) {
        let text = "VACUUM INTO cannot be used on a replicated database; download /file instead";
        return Err(Failure::new("SQLITE_AUTH", text));
    }
    Ok(is_vacuum)
}

/// Compacts a database on all replicas. Copying is interrupted like any statement of the client
/// that `hooks` belongs to. No receipt is needed, because a `VACUUM` is safe to repeat.
///
/// # Errors
/// Returns an error if the disk is full, the database is corrupt, or the commit fails.
pub fn run(
    service: &Service,
    database: &Arc<Database>,
    hooks: &Arc<HookState>,
) -> Result<(), Failure> {
    service.disk.admit()?;
    let (file, state) = (database.open()?, service.state());
    let base = Base::acquire(service, &file)?;
    hooks.start_snapshot();
    let source = sandbox::open_internal(&file.stored.path, hooks.interrupt_check())?;
    let copy = hooks.for_client(|| Replacement::compact(&source, state.databases.directory()))?;
    // The copy gets a new checksum, so undetected corruption would spread to all replicas.
    file.verify()?;
    copy.commit(service, database, base)
}

//! `VACUUM`. SQLite's implementation commits locally, so the leader instead writes a compact copy
//! of the database and replicates it like an import.

use std::sync::Arc;

use crate::failure::Failure;
use crate::files::database::Database;
use crate::files::pages::PAGE_BYTES;
use crate::service::Service;
use crate::statements::client::HookState;
use crate::statements::replacement::{Base, Replacement, check_room};
use crate::statements::sandbox;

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
    let file = database.open()?;
    let state = service.state();
    let base = Base::acquire(service, &file)?;
    hooks.start_snapshot();
    let source = sandbox::open_internal(&file.stored.path, hooks.interrupt_check())?;
    let used = "SELECT page_count - freelist_count FROM pragma_page_count, pragma_freelist_count";
    let pages: u32 = source.query_row(used, [], |row| row.get(0))?;
    check_room(
        u64::from(pages) * PAGE_BYTES as u64,
        None,
        state.databases.directory(),
    )?;
    let copy = hooks.for_client(|| Replacement::compact(&source, state.databases.directory()))?;
    // The copy gets a new checksum, so undetected corruption would spread to all replicas.
    file.verify()?;
    copy.commit(service, database, base)
}

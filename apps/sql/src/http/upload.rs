//! Replaces a database with a plain SQLite file. The file is fully validated before anything
//! changes.

use std::iter::once;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rusqlite::config::DbConfig;
use rusqlite::hooks::{AuthContext, Authorization};
use rusqlite::{Connection, OptionalExtension};
use tempfile::NamedTempFile;

use crate::failure::Failure;
use crate::files::database::Database;
use crate::files::directory::create_temp_file;
use crate::files::header::{self, Field};
use crate::files::pages::{PAGE_BYTES, Page, count, numbers};
use crate::files::view::View;
use crate::service::Service;
use crate::statements::client::{Caller, STEPS};
use crate::statements::sandbox::{self, is_rejected_call};

/// The timeout for the replicas to write a new database.
const TIMEOUT: Duration = Duration::from_secs(600);

/// Replaces a database with `file` on all replicas. Validation stops if the caller disconnects.
///
/// # Errors
/// Returns an error if the file is corrupt or unusable, or the commit fails.
pub fn replace(
    service: &Service,
    database: &Arc<Database>,
    file: NamedTempFile,
    caller: Caller,
) -> Result<(), Failure> {
    service.disk.admit()?;
    let state = service.state();
    let directory = state.databases.directory();
    let (file, count) = normalize_page_size(file, directory, caller.clone())?;
    if count > service.record(database)?.settings.count_max() {
        let text = "file exceeds this database's size limit";
        return Err(Failure::new("SQLITE_FULL", text));
    }
    if caller.strong_count() == 0 {
        // SQLite may report a file as intact if the integrity check was interrupted.
        return Err(Failure::new("SQLITE_INTERRUPT", "client disconnected"));
    }
    let mut first = read(&file, 1)?.content.to_vec();
    header::for_replicas(&mut first, count);
    header::check(&first).map_err(unusable)?;
    let others = || numbers(2..=count).map(|number| read(&file, number));
    let mut checksum = 0_u64;
    for page in others() {
        checksum = checksum.wrapping_add(page?.hash());
    }

    let open = database.open()?;
    let _turn = service.acquire_write_permit(&open)?;
    service.catch_up()?;
    let (base, cookie) = base_and_cookie(View::open(Arc::clone(&open))?)?;
    // Change the schema cookie, because the uploaded file may happen to have the same cookie as the
    // database. If the cookie stayed the same, open connections would read the new pages with the
    // old schema.
    Field::SchemaCookie.set(&mut first, cookie.wrapping_add(1));
    let first = Page::new(1, first);
    let checksum = checksum.wrapping_add(first.hash());
    let pages = once(Ok(first)).chain(others());
    match service.replace(database, (base, checksum), pages, None, Vec::new()) {
        Err(failure) if failure.code == "OUTCOME_UNKNOWN" => {
            // The replicas may still be writing the new database. Wait for this replica to catch
            // up, and then use the database checksum to determine whether the upload was applied.
            let begun = Instant::now();
            while service.catch_up().is_err() && begun.elapsed() < TIMEOUT {}
            let record = service.record(database);
            if record.is_ok_and(|current| current.stamp.checksum == checksum) {
                Ok(())
            } else {
                Err(failure)
            }
        }
        result => result,
    }
}

/// Returns the index of the database's last change, and its schema cookie.
fn base_and_cookie(view: View) -> Result<(u64, u32), Failure> {
    let cookie = Field::SchemaCookie.get(&view.page(1)?.content);
    Ok((view.stamp.index, cookie))
}

/// Validates a file. Returns the file and its page count. If the file has a different page size
/// than replicas use, a converted copy is returned instead.
fn normalize_page_size(
    file: NamedTempFile,
    directory: &Path,
    caller: Caller,
) -> Result<(NamedTempFile, u32), Failure> {
    let connection = open(file.path(), caller)?;
    check(&connection)?;
    let size: u32 = connection.query_row("PRAGMA page_size", [], |row| row.get(0))?;
    if size as usize == PAGE_BYTES {
        return Ok((file, count(&connection)?));
    }
    // Unlike plain `VACUUM`, `VACUUM INTO` preserves all row IDs.
    let copy = create_temp_file(directory)?;
    connection.execute_batch(&format!("PRAGMA page_size = {PAGE_BYTES}"))?;
    connection.execute("VACUUM INTO ?", [copy.path().to_string_lossy()])?;
    let count = count(&sandbox::open(copy.path())?)?;
    Ok((copy, count))
}

/// Opens a file in a sandbox, because the integrity check runs SQL from the file's schema. That SQL
/// includes constraints and any views that virtual tables read.
fn open(path: &Path, caller: Caller) -> rusqlite::Result<Connection> {
    let mut connection = sandbox::open(path)?;
    // SQLite does not call the authorizer for functions in constraints. With this setting, SQLite
    // allows only functions marked as innocuous in constraints.
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_TRUSTED_SCHEMA, false)?;
    connection.authorizer(Some(|context: AuthContext<'_>| {
        if is_rejected_call(&context) {
            Authorization::Deny
        } else {
            Authorization::Allow
        }
    }))?;
    connection.progress_handler(STEPS, Some(move || caller.strong_count() == 0))?;
    Ok(connection)
}

fn check(file: &Connection) -> Result<(), Failure> {
    if !has_unicode_schema(file)? {
        return Err(unusable("its schema contains invalid Unicode"));
    }
    let state: String = file.query_row("PRAGMA quick_check(1)", [], |row| row.get(0))?;
    if state != "ok" {
        let text = format!("the file is corrupt: {state}");
        return Err(Failure::new("SQLITE_CORRUPT", text));
    }
    if count(file)? == 0 {
        // SQLite would treat the file as a database without tables.
        return Err(unusable("it is empty"));
    }
    // A table with this name would shadow the virtual table that replicas use for page access.
    let hides = file.query_row("PRAGMA table_list(sqlite_dbpage)", [], |_| Ok(()));
    match hides.optional()? {
        Some(()) => Err(unusable("it has a table named `sqlite_dbpage`")),
        None => Ok(()),
    }
}

/// Returns whether the schema is valid UTF-8. This check is needed because `rusqlite` panics if a
/// name or type is not valid UTF-8.
fn has_unicode_schema(file: &Connection) -> rusqlite::Result<bool> {
    let mut texts =
        file.prepare("SELECT concat_ws(' ', name, tbl_name, sql) FROM sqlite_schema")?;
    let mut texts = texts.raw_query();
    while let Some(text) = texts.next()? {
        if text.get_ref(0)?.as_str().is_err() {
            return Ok(false);
        }
    }
    Ok(true)
}

fn unusable(reason: &str) -> Failure {
    let text = format!("cannot import the file: {reason}");
    Failure::invalid(text)
}

fn read(file: &NamedTempFile, number: u32) -> Result<Page, Failure> {
    let mut content = vec![0; PAGE_BYTES];
    let offset = u64::from(number - 1) * PAGE_BYTES as u64;
    file.as_file().read_exact_at(&mut content, offset)?;
    Ok(Page::new(number, content))
}

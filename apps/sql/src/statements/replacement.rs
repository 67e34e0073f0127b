//! Replaces all pages of a database with those of a plain SQLite file.

use std::iter::once;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rusqlite::Connection;
use tempfile::NamedTempFile;

use crate::codes;
use crate::failure::Failure;
use crate::files::database::Database;
use crate::files::directory::{create_temp_file, free_bytes};
use crate::files::header::{self, Field};
use crate::files::open::OpenFile;
use crate::files::pages::{PAGE_BYTES, Page, count, numbers};
use crate::files::view::View;
use crate::files::write_queue::WritePermit;
use crate::service::Service;
use crate::statements::sandbox;

/// The timeout for the replicas to write a new database.
const TIMEOUT: Duration = Duration::from_secs(600);

/// The number of copies of an upload that temporarily exist on disk: the received file, the Raft
/// log entries, the staged pages, SQLite's WAL, and the database file.
const COPIES: u64 = 5;

/// Checks that an upload fits within the database's size limit and the free disk space. The free
/// space is queried on each call, because concurrent uploads also use disk space.
pub fn check_room(length: u64, limit: Option<u64>, directory: &Path) -> Result<(), Failure> {
    let text = match limit {
        Some(limit) if length > limit => {
            format!("file exceeds this database's max_db_size ({limit} bytes)")
        }
        _ if length > free_bytes(directory)? / COPIES => {
            format!(
                "not enough disk space: an upload or a VACUUM temporarily needs {COPIES} times \
                 its size"
            )
        }
        _ => return Ok(()),
    };
    Err(Failure::new(codes::SQLITE_FULL, text))
}

/// The state that a [`Replacement`] replaces. Other writers wait until it is dropped.
pub struct Base {
    index: u64,
    schema_cookie: u32,
    _permit: WritePermit,
}

impl Base {
    /// Acquires the database's write permit, and reads its latest state.
    ///
    /// # Errors
    /// Returns an error if the wait times out, or the cluster is unavailable.
    pub fn acquire(service: &Service, file: &Arc<OpenFile>) -> Result<Self, Failure> {
        let permit = service.acquire_write_permit(file)?;
        service.catch_up()?;
        let view = View::open(Arc::clone(file))?;
        Ok(Self {
            index: view.stamp.index,
            schema_cookie: Field::SchemaCookie.get(&view.page(1)?.content),
            _permit: permit,
        })
    }
}

/// The new content of a database.
pub struct Replacement {
    file: NamedTempFile,
    /// The number of pages.
    pub count: u32,
    /// Page 1, adapted for use by replicas.
    pub first: Vec<u8>,
    /// The checksum of the other pages.
    checksum: u64,
}

impl Replacement {
    /// Reads a file that has `count` pages of the size that replicas use.
    ///
    /// # Errors
    /// Returns an error if the file cannot be read.
    pub fn new(file: NamedTempFile, count: u32) -> Result<Self, Failure> {
        let mut first = read(&file, 1)?.content.to_vec();
        header::for_replicas(&mut first, count);
        let mut checksum = 0_u64;
        for number in numbers(2..=count) {
            checksum = checksum.wrapping_add(read(&file, number)?.hash());
        }
        Ok(Self {
            file,
            count,
            first,
            checksum,
        })
    }

    /// Writes a compact copy of `source` to `directory`, with the page size that replicas use.
    ///
    /// # Errors
    /// Returns an error if an I/O or SQLite operation fails.
    pub fn compact(source: &Connection, directory: &Path) -> Result<Self, Failure> {
        let copy = create_temp_file(directory)?;
        source.execute_batch(&format!("PRAGMA page_size = {PAGE_BYTES}"))?;
        // Unlike plain `VACUUM`, `VACUUM INTO` preserves all row IDs.
        source.execute("VACUUM INTO ?", [copy.path().to_string_lossy()])?;
        let count = count(&sandbox::open(copy.path())?)?;
        Self::new(copy, count)
    }

    /// Replaces the database on all replicas.
    ///
    /// # Errors
    /// Returns an error if the database has changed since `base`, or the commit fails.
    pub fn commit(
        mut self,
        service: &Service,
        database: &Database,
        base: Base,
    ) -> Result<(), Failure> {
        // Change the schema cookie, because the file may happen to have the same cookie as the
        // database. If the cookie stayed the same, open connections would read the new pages with
        // the old schema.
        Field::SchemaCookie.set(&mut self.first, base.schema_cookie.wrapping_add(1));
        let first = Page::new(1, self.first);
        let checksum = self.checksum.wrapping_add(first.hash());
        let others = numbers(2..=self.count).map(|number| read(&self.file, number));
        let pages = once(Ok(first)).chain(others);
        match service.replace(database, (base.index, checksum), pages, None, Vec::new()) {
            Err(failure) if failure.code == codes::OUTCOME_UNKNOWN => {
                if was_applied(service, database, checksum) {
                    Ok(())
                } else {
                    Err(failure)
                }
            }
            result => result,
        }
    }
}

/// Waits for this replica to catch up, because it may still be writing the new database, and
/// returns whether the database then has the given checksum. The wait ends if the replica
/// loses its leader.
pub fn was_applied(service: &Service, database: &Database, checksum: u64) -> bool {
    let started_at = Instant::now();
    // A repair cannot reopen the state machine until the caller releases the database's file.
    let is_current = || database.check_current().is_ok();
    let has_leader = || service.leadership.borrow().is_some();
    let may_wait = || is_current() && has_leader() && started_at.elapsed() < TIMEOUT;
    while service.catch_up().is_err() && may_wait() {}
    let record = service.record(database);
    record.is_ok_and(|current| current.stamp.checksum == checksum)
}

fn read(file: &NamedTempFile, number: u32) -> Result<Page, Failure> {
    let mut content = vec![0; PAGE_BYTES];
    let offset = u64::from(number - 1) * PAGE_BYTES as u64;
    file.as_file().read_exact_at(&mut content, offset)?;
    Ok(Page::new(number, content))
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;

    use super::*;
    use crate::fixtures::TestDatabase;

    #[test]
    fn wait_for_an_unknown_outcome_ends_with_the_state_machine() {
        let cluster = TestDatabase::new();
        let service = Arc::clone(&cluster.service);
        let database = cluster.default_database();
        service.replica.stop().wait().unwrap();
        let (sender, result) = mpsc::channel();
        thread::spawn(move || sender.send(was_applied(&service, &database, 0)));
        assert_eq!(result.recv_timeout(Duration::from_secs(20)), Ok(false));
    }
}

//! Limits the temporary files in which SQLite sorts rows and stores intermediate results.
//!
//! SQLite has no such limit, so this module wraps the default VFS, and counts the writes to these
//! files. A statement that exceeds a limit fails with `SQLITE_FULL`.
#![allow(unsafe_code)]

use std::cell::RefCell;
use std::ffi::{c_char, c_int, c_void};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::{env, fs, ptr};

use rusqlite::ffi::{self, sqlite3_file, sqlite3_io_methods, sqlite3_vfs};

use crate::files::directory::free_bytes;

/// The temporary files of a database may use this much, plus [`SIZE_FACTOR`] times its size.
const BASE_BYTES: u64 = 64 << 20;
const SIZE_FACTOR: u64 = 4;
/// The space that temporary files leave free, because the log may be on the same disk.
const SPARE_BYTES: u64 = 32 << 20;
/// The unit in which a file's size is charged. The first unit is free.
const STEP_BYTES: u64 = 1 << 20;

type Open = unsafe extern "C" fn(
    *mut sqlite3_vfs,
    *const c_char,
    *mut sqlite3_file,
    c_int,
    *mut c_int,
) -> c_int;

/// The `xOpen` method of the wrapped VFS.
static INNER_OPEN: OnceLock<Open> = OnceLock::new();

thread_local! {
    /// The budget of the statement that this thread is running.
    static CURRENT: RefCell<Option<TempBudget>> = const { RefCell::new(None) };
}

/// The budget that all connections of a database share.
#[derive(Clone)]
pub struct TempBudget {
    database: Arc<Path>,
    used: Arc<AtomicU64>,
}

impl TempBudget {
    /// Creates a handle to the budget of the file `database`. Call it before opening a connection.
    pub fn new(database: &Path, used: &Arc<AtomicU64>) -> Self {
        INNER_OPEN.get_or_init(register);
        let database = database.into();
        let used = Arc::clone(used);
        Self { database, used }
    }

    /// Charges the temporary files that `work` creates to this budget.
    pub fn charge<T>(self, work: impl FnOnce() -> T) -> T {
        let outer = CURRENT.replace(Some(self));
        let result = work();
        CURRENT.set(outer);
        result
    }

    /// Adds `bytes`, and returns whether the limits allow them.
    fn add(&self, bytes: u64, leaves_spare: bool) -> bool {
        let used = self.used.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let size = fs::metadata(&self.database).map_or(0, |file| file.len());
        used <= BASE_BYTES + SIZE_FACTOR * size
            && !(leaves_spare
                && free_bytes(&temp_dir()).is_ok_and(|free| free < SPARE_BYTES + bytes))
    }
}

/// Returns the directory that SQLite uses (<https://sqlite.org/tempfiles.html>).
fn temp_dir() -> PathBuf {
    let configured = ["SQLITE_TMPDIR", "TMPDIR"]
        .into_iter()
        .filter_map(env::var_os);
    let mut dirs = (configured.map(PathBuf::from)).chain(["/var/tmp", "/tmp"].map(PathBuf::from));
    dirs.find(|dir| dir.is_dir()).unwrap_or_default()
}

/// The state of one temporary file. SQLite's pointer to `methods` is also a pointer to this struct.
#[repr(C)]
struct MeteredFile {
    methods: sqlite3_io_methods,
    inner: *const sqlite3_io_methods,
    budget: TempBudget,
    charged: u64,
    leaves_spare: bool,
}

/// Makes a copy of the default VFS the new default, and returns the method that it replaces.
fn register() -> Open {
    // SAFETY: SQLite always has a default VFS, which is never freed, and neither is the copy. The
    // methods of the built-in VFS work with any copy of it.
    unsafe {
        let inner = *ffi::sqlite3_vfs_find(ptr::null());
        let metered = sqlite3_vfs {
            zName: c"metered".as_ptr(),
            xOpen: Some(open),
            ..inner
        };
        let code = ffi::sqlite3_vfs_register(Box::into_raw(Box::new(metered)), 1);
        assert_eq!(code, ffi::SQLITE_OK, "VFS should be registered");
        inner.xOpen.expect("VFS should have xOpen")
    }
}

unsafe extern "C" fn open(
    vfs: *mut sqlite3_vfs,
    name: *const c_char,
    file: *mut sqlite3_file,
    flags: c_int,
    flags_out: *mut c_int,
) -> c_int {
    let is_temporary = flags & ffi::SQLITE_OPEN_DELETEONCLOSE != 0;
    // SAFETY: the arguments come from SQLite, and a file that was opened has methods.
    unsafe {
        let code = INNER_OPEN.wait()(vfs, name, file, flags, flags_out);
        if code == ffi::SQLITE_OK
            && is_temporary
            && let Some(budget) = CURRENT.with_borrow(Clone::clone)
        {
            let inner = (*file).pMethods;
            let methods = sqlite3_io_methods {
                // Later versions let the sorter extend and map the file without writing.
                iVersion: 1,
                xWrite: Some(write),
                xClose: Some(close),
                ..*inner
            };
            let metered = MeteredFile {
                methods,
                inner,
                budget,
                charged: 0,
                // Deletions on a full disk need a statement journal.
                leaves_spare: flags & ffi::SQLITE_OPEN_SUBJOURNAL == 0,
            };
            (*file).pMethods = Box::into_raw(Box::new(metered)).cast();
        }
        code
    }
}

unsafe extern "C" fn write(
    file: *mut sqlite3_file,
    data: *const c_void,
    length: c_int,
    offset: i64,
) -> c_int {
    // SAFETY: only files from `open` have this method, and SQLite uses each from one thread at a
    // time.
    unsafe {
        let metered = &mut *(*file).pMethods.cast::<MeteredFile>().cast_mut();
        let end = (offset + i64::from(length)).unsigned_abs() / STEP_BYTES * STEP_BYTES;
        let growth = end.saturating_sub(metered.charged);
        metered.charged += growth;
        match (*metered.inner).xWrite {
            Some(write) if growth == 0 || metered.budget.add(growth, metered.leaves_spare) => {
                write(file, data, length, offset)
            }
            _ => ffi::SQLITE_FULL,
        }
    }
}

unsafe extern "C" fn close(file: *mut sqlite3_file) -> c_int {
    // SAFETY: as in `write`. SQLite closes a file once, and does not use its methods afterward.
    unsafe {
        let metered = Box::from_raw((*file).pMethods.cast::<MeteredFile>().cast_mut());
        metered
            .budget
            .used
            .fetch_sub(metered.charged, Ordering::Relaxed);
        (*file).pMethods = metered.inner;
        (*metered.inner)
            .xClose
            .map_or(ffi::SQLITE_OK, |close| close(file))
    }
}

#[cfg(test)]
mod tests {
    use crate::fixtures::{TestDatabase, code};

    #[test]
    fn journals_of_nested_savepoints_are_limited() {
        let database = TestDatabase::new();
        let mut session = database.session();
        let fill = "INSERT INTO t SELECT zeroblob(1000) FROM generate_series(1, 4000)";
        assert_eq!(
            code(&mut session, fill).or(code(&mut session, "BEGIN")),
            None
        );
        let failure = (0..40).find_map(|_| {
            let update = "UPDATE t SET x = randomblob(1000)";
            code(&mut session, "SAVEPOINT s").or(code(&mut session, update))
        });
        assert_eq!(failure, Some("SQLITE_FULL"));
    }

    #[test]
    fn temporary_files_are_limited_and_released() {
        let database = TestDatabase::new();
        let mut session = database.session();
        let rows = "SELECT zeroblob(100000) || value AS b FROM generate_series(1, COUNT)";
        for query in [
            format!("SELECT count(*) FROM ({rows} UNION SELECT 0)"),
            format!("SELECT sum(length(b)) FROM ({rows} GROUP BY b)"),
        ] {
            for (count, expected) in [("800", Some("SQLITE_FULL")), ("100", None)] {
                let query = query.replace("COUNT", count);
                assert_eq!(code(&mut session, &query), expected, "{query}");
            }
        }
    }
}

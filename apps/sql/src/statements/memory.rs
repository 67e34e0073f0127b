//! Limits the heap and the stack that a client's statement can use. This module wraps SQLite's
//! allocator, so that a statement that exceeds a limit fails with `SQLITE_NOMEM`.
//!
//! SQLite's own limits are unsuitable. Its heap limit applies to the whole process, so it would
//! also fail the state machine. Its depth limits multiply, because each of 1,000 nested views can
//! add 1,000 levels to an expression, and limits that fit the stack would reject ordinary queries.
//! SQLite allocates at each level of such nesting, so the allocator can check the stack instead.
#![allow(unsafe_code)]

use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::ptr;
use std::sync::OnceLock;

use rusqlite::ffi::{self, sqlite3_mem_methods};

/// The stack size of the threads that run statements. Only the used part consumes memory.
pub const THREAD_STACK_BYTES: usize = 16 << 20;
/// The stack depth beyond which allocations fail. The margin is for later passes over the same
/// expression, which do not allocate and may have larger frames.
const STATEMENT_STACK_BYTES: usize = THREAD_STACK_BYTES / 8;

/// SQLite's default allocator, and the limit for each statement.
struct Allocator {
    malloc: unsafe extern "C" fn(c_int) -> *mut c_void,
    realloc: unsafe extern "C" fn(*mut c_void, c_int) -> *mut c_void,
    free: unsafe extern "C" fn(*mut c_void),
    size: unsafe extern "C" fn(*mut c_void) -> c_int,
    heap_bytes_max: i64,
}

static ALLOCATOR: OnceLock<Allocator> = OnceLock::new();

#[derive(Clone, Copy)]
struct Usage {
    heap_bytes: i64,
    stack_start: usize,
}

thread_local! {
    /// The usage of the statement that this thread is running.
    static CURRENT: Cell<Option<Usage>> = const { Cell::new(None) };
}

/// Enables the limits for this process.
///
/// # Panics
/// Panics if SQLite is already in use.
pub fn install(heap_bytes_max: u64) {
    // SAFETY: all fields are optional functions or raw pointers, for which zero is valid. Both
    // options take a pointer to this struct, which SQLite copies. The caller has not used SQLite
    // yet, so no other thread is using it.
    let code = unsafe {
        let mut methods: sqlite3_mem_methods = std::mem::zeroed();
        ffi::sqlite3_config(ffi::SQLITE_CONFIG_GETMALLOC, &raw mut methods);
        let missing = "SQLite should provide its allocator before it is initialized";
        ALLOCATOR.get_or_init(|| Allocator {
            malloc: methods.xMalloc.replace(malloc).expect(missing),
            realloc: methods.xRealloc.replace(realloc).expect(missing),
            free: methods.xFree.replace(free).expect(missing),
            size: methods.xSize.expect(missing),
            heap_bytes_max: heap_bytes_max.try_into().unwrap_or(i64::MAX),
        });
        ffi::sqlite3_config(ffi::SQLITE_CONFIG_MALLOC, &raw const methods)
    };
    assert_eq!(code, ffi::SQLITE_OK, "allocator should be installed");
}

/// Runs `work` with the limits of one statement.
pub fn limited<T>(work: impl FnOnce() -> T) -> T {
    let usage = Usage {
        heap_bytes: 0,
        stack_start: stack_position(),
    };
    with_usage(Some(usage), work)
}

/// Suspends the limits while `work` runs.
pub fn unlimited<T>(work: impl FnOnce() -> T) -> T {
    with_usage(None, work)
}

/// Adds to the heap usage of the current statement, if there is one.
pub fn charge(bytes: c_int) {
    if let Some(mut usage) = CURRENT.get() {
        usage.heap_bytes += i64::from(bytes);
        CURRENT.set(Some(usage));
    }
}

fn with_usage<T>(usage: Option<Usage>, work: impl FnOnce() -> T) -> T {
    /// Restores the outer usage even after a panic, because the thread is reused.
    struct Restore(Option<Usage>);
    impl Drop for Restore {
        fn drop(&mut self) {
            CURRENT.set(self.0);
        }
    }
    let _outer = Restore(CURRENT.replace(usage));
    work()
}

fn stack_position() -> usize {
    let local = 0_u8;
    (&raw const local).addr()
}

impl Allocator {
    /// Calls `allocate` to replace `old_bytes` with `new_bytes`, or returns null if that would
    /// exceed a limit. `allocate` must return null or an allocation of this allocator.
    unsafe fn resize(
        &self,
        old_bytes: c_int,
        new_bytes: c_int,
        allocate: impl FnOnce() -> *mut c_void,
    ) -> *mut c_void {
        let Some(usage) = CURRENT.get() else {
            return allocate();
        };
        if usage.heap_bytes + i64::from(new_bytes - old_bytes) > self.heap_bytes_max
            || usage.stack_start.abs_diff(stack_position()) > STATEMENT_STACK_BYTES
        {
            return ptr::null_mut();
        }
        let new = allocate();
        if !new.is_null() {
            // SAFETY: `new` is an allocation of this allocator.
            charge(unsafe { (self.size)(new) } - old_bytes);
        }
        new
    }
}

unsafe extern "C" fn malloc(bytes: c_int) -> *mut c_void {
    let inner = ALLOCATOR.wait();
    // SAFETY: the argument comes from SQLite.
    unsafe { inner.resize(0, bytes, || (inner.malloc)(bytes)) }
}

unsafe extern "C" fn realloc(old: *mut c_void, bytes: c_int) -> *mut c_void {
    let inner = ALLOCATOR.wait();
    // SAFETY: SQLite passes only live allocations of the wrapped allocator.
    unsafe { inner.resize((inner.size)(old), bytes, || (inner.realloc)(old, bytes)) }
}

unsafe extern "C" fn free(old: *mut c_void) {
    let inner = ALLOCATOR.wait();
    // SAFETY: as in `realloc`.
    unsafe {
        charge(-(inner.size)(old));
        (inner.free)(old);
    }
}

//! The playground's WebAssembly module, which runs a scenario and describes the result in JSON.
//!
//! `web/core.js` creates an instance for each run. It writes the request to the address that
//! [`allocate`] returns, calls [`run`], and reads the response from [`address`] and [`length`]. A
//! panic traps, and leaves its message as the response.
#![expect(unsafe_code, reason = "`no_mangle` exports the functions")]

mod json;

use std::cell::RefCell;

use littleraft_scenario::World;

thread_local! {
    /// The request before the run, and the response after it.
    static BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// Resizes the buffer to `length` bytes, and returns its address.
#[unsafe(no_mangle)]
pub extern "C" fn allocate(length: usize) -> *mut u8 {
    BUFFER.set(vec![0; length]);
    address()
}

/// Returns the address of the buffer.
#[unsafe(no_mangle)]
pub extern "C" fn address() -> *mut u8 {
    BUFFER.with_borrow_mut(Vec::as_mut_ptr)
}

/// Returns the length of the buffer in bytes.
#[unsafe(no_mangle)]
pub extern "C" fn length() -> usize {
    BUFFER.with_borrow(Vec::len)
}

/// Replaces the request in the buffer with the response. The request's first line names a mutant or
/// is empty, and each further line is a scenario command.
#[unsafe(no_mangle)]
pub extern "C" fn run() {
    std::panic::set_hook(Box::new(|panic| {
        BUFFER.set(panic.payload_as_str().unwrap_or_default().into())
    }));
    let request = String::from_utf8_lossy(&BUFFER.take()).into_owned();
    let mut lines = request.lines();
    enable_mutant(lines.next().unwrap_or_default());
    let mut world = World::default();
    let mut transcripts = Vec::new();
    for command in lines {
        world.run_command(command);
        transcripts.push(world.take_transcript());
    }
    BUFFER.set(json::response(&mut world, transcripts).to_string().into());
}

/// The playground is built from the copy in which `testing/sim/mutants` has added the mutants, and
/// has replaced the body of this function.
fn enable_mutant(name: &str) {
    assert!(name.is_empty(), "this build has no mutants");
}

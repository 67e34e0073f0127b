//! The nesting limits, which keep encoding, decoding and hashing within their stack.

use std::io;

/// The limit of arrays and maps around a value in a command or a response.
pub(super) const MESSAGE_DEPTH_MAX: usize = 128;
/// The limit for a state in 0.4.0, which fits on the stack of any thread.
pub(super) const DEPTH_MAX_0_4: usize = 256;

// These are the targets of `corosensei` in `Cargo.toml`.
cfg_select! {
    any(target_arch = "x86_64", all(unix, target_arch = "aarch64")) => {
        /// The limit for a state.
        pub(super) const STATE_DEPTH_MAX: usize = 4096;

        /// Runs `work` on a stack with 16 KiB for each level of a state, of which only the used
        /// pages take memory. Growing the stack on demand would not cover the recursion in which
        /// serde decodes a buffered value, and another thread would need the state to be `Sync`.
        pub(super) fn on_state_stack<T>(work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
            corosensei::on_stack(corosensei::stack::DefaultStack::new(STATE_DEPTH_MAX << 14)?, work)
        }
    }
    _ => {
        pub(super) const STATE_DEPTH_MAX: usize = DEPTH_MAX_0_4;

        pub(super) fn on_state_stack<T>(work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
            work()
        }
    }
}

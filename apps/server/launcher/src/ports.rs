//! Free ports.

use littleraft_test_support::free_address;

/// Returns the port of a [free address](free_address).
pub fn free_port() -> u16 {
    free_address().port()
}

/// Returns an HTTP URL with a [free port](free_port).
pub fn free_url() -> String {
    format!("http://{}", free_address())
}

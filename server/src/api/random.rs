//! Cryptographically secure random numbers.

use tonic::Status;

/// Returns random bytes from the operating system.
///
/// # Errors
///
/// Returns an error if the system's random source is unavailable.
pub fn bytes<const COUNT: usize>() -> Result<[u8; COUNT], Status> {
    let mut bytes = [0; COUNT];
    match getrandom::fill(&mut bytes) {
        Ok(()) => Ok(bytes),
        Err(error) => Err(Status::internal(format!(
            "cannot get random bytes from the operating system: {error}"
        ))),
    }
}

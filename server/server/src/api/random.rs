//! Numbers that nobody can guess.

use tonic::Status;

/// Returns random bytes from the system's own source.
///
/// # Errors
/// If the system has none.
pub fn bytes<const COUNT: usize>() -> Result<[u8; COUNT], Status> {
    let mut bytes = [0; COUNT];
    match getrandom::fill(&mut bytes) {
        Ok(()) => Ok(bytes),
        Err(error) => Err(Status::internal(format!(
            "the system gives no random numbers: {error}"
        ))),
    }
}

//! Keeps a replica out of a cluster that needs a newer release of this library.

use littleraft_core::{Membership, Restored, SnapshotMeta};

use crate::error::{FatalCause, StorageError};

/// The major and minor version of this crate.
const RELEASE: (u32, u32) = (0, 4);
/// The first release that applies entries of format 12 correctly.
pub(crate) const FORMAT_12_RELEASE: (u32, u32) = (0, 4);

/// Fails if the members must run a newer release.
pub(crate) fn check_release(membership: &Membership) -> Result<(), FatalCause> {
    match membership.min_release {
        Some(needed) if needed > RELEASE => Err(FatalCause::Outdated { needed, own: RELEASE }),
        _ => Ok(()),
    }
}

/// Checks the newest snapshot and each membership in the log, because the core would ignore one
/// that it cannot decode.
///
/// # Errors
///
/// Fails if a membership needs a newer release, or cannot be decoded.
pub fn check_stored_release(
    log: &Restored,
    snapshot: Option<&SnapshotMeta>,
) -> Result<(), StorageError> {
    for base in snapshot.into_iter().chain([&log.base]) {
        check_release(&base.membership).map_err(StorageError::fatal)?;
    }
    for entry in &log.memberships {
        let unknown =
            || FatalCause::unknown_format("membership", entry.position, "invalid encoding");
        let membership = entry.membership().ok_or_else(unknown);
        membership
            .and_then(|membership| check_release(&membership))
            .map_err(StorageError::fatal)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn release_is_the_version_of_the_crate() {
        let (major, minor) = RELEASE;
        assert!(env!("CARGO_PKG_VERSION").starts_with(&format!("{major}.{minor}.")));
    }
}

//! Keeps a replica out of a cluster that needs a newer release of this library, or of the
//! application.

use std::sync::Arc;

use littleraft_core::{Membership, Restored, SnapshotMeta};

use crate::error::{FatalCause, StorageError};
use crate::state_machine::raw::RawStateMachine;

/// The major and minor version of this crate.
pub const RELEASE: (u32, u32) = (0, 5);
/// The first release that keeps the state machine version of a cluster. It is the last one that
/// does not announce itself.
pub(crate) const VERSIONS_RELEASE: (u32, u32) = (0, 4);
/// The first release that can delete a group.
pub(crate) const DELETION_RELEASE: (u32, u32) = (0, 4);

/// The versions of a binary's state machine and of its library.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Binary {
    /// The version of the state machine.
    pub version: u32,
    /// The major and minor version of the library.
    pub release: (u32, u32),
}

impl Binary {
    /// This release, with any state machine.
    pub const NEWEST: Self = Self { version: u32::MAX, release: RELEASE };

    /// Returns the oldest binary that can be a member.
    pub fn required_by(membership: &Membership) -> Self {
        let release = membership.min_release.unwrap_or(VERSIONS_RELEASE);
        Self { version: membership.version_of_state_machine(), release }
    }

    /// Returns the lower version and the lower release.
    pub fn min(self, other: Self) -> Self {
        Self { version: self.version.min(other.version), release: self.release.min(other.release) }
    }
}

/// Returns the newest binary that a new cluster may require, or `None` while that is not known.
pub type BinaryLimit = Arc<dyn Fn() -> Option<Binary> + Send + Sync>;

/// Sets the state machine version in the first membership of a cluster.
pub fn set_initial_version(first: &mut Membership, version: u32) {
    first.state_machine_version = Some(version);
    first.min_release = (version > 0).then_some(VERSIONS_RELEASE);
}

/// Fails if the members must run a newer release of this library, or of the state machine `M`.
pub(crate) fn check_binary<M: RawStateMachine>(membership: &Membership) -> Result<(), FatalCause> {
    check_release(membership)?;
    match membership.version_of_state_machine() {
        needed if needed > M::VERSION => {
            Err(FatalCause::OutdatedStateMachine { needed, own: M::VERSION })
        }
        _ => Ok(()),
    }
}

fn check_release(membership: &Membership) -> Result<(), FatalCause> {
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

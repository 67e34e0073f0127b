//! Revision bumps for a store that moves to a new cluster. A client may have cached a revision from
//! the old cluster. The bump ensures that the client never sees that revision with different
//! contents, and that it can detect that writes were lost.

use bytes::Bytes;
use clap::Args;

use crate::command::RaiseRevision;
use crate::command::command::Kind;
use crate::store::encode;

/// The default revision bump.
pub const BUMP: u64 = 1_000_000_000;
/// The maximum revision bump.
pub const BUMP_MAX: u64 = 1_000_000_000_000_000;

/// The `--bump-revision` flag, named as in etcdutl.
#[derive(Args, Clone, Copy, Debug)]
pub struct Bump {
    /// Amount to add to the revision so that clients never see a revision reused; must exceed the
    /// number of lost writes. Earlier revisions are marked compacted.
    #[arg(
        long,
        default_value_t = BUMP,
        value_parser = clap::value_parser!(u64).range(1..=BUMP_MAX)
    )]
    pub bump_revision: u64,
}

/// Returns the first command of the new cluster's log, which bumps the revision by `by`.
pub fn raise(by: u64) -> Bytes {
    encode(Kind::RaiseRevision(RaiseRevision { by }))
}

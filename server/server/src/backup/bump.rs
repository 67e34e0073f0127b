//! Raising revisions when a store continues in another cluster. Clients may remember a revision of the old
//! cluster. They must not see it again with other content, and must notice that writes were lost (P59).

use bytes::Bytes;
use clap::Args;

use crate::command::RaiseRevision;
use crate::command::command::Kind;
use crate::store::encode;

/// The usual number.
pub const BUMP: u64 = 1_000_000_000;
/// The highest number that may be given.
pub const BUMP_MAX: u64 = 1_000_000_000_000_000;

/// The flag of a command that continues a store in another cluster. Its name is etcdutl's.
#[derive(Args, Clone, Copy, Debug)]
pub struct Bump {
    /// Number to add to all revisions, so that none that a client remembers is used again: more than the writes that
    /// are lost. Earlier revisions count as compacted.
    #[arg(
        long,
        default_value_t = BUMP,
        value_parser = clap::value_parser!(u64).range(1..=BUMP_MAX)
    )]
    pub bump_revision: u64,
}

/// Returns the first command in the log of the new cluster: it raises the revisions by this number.
pub fn raise(by: u64) -> Bytes {
    encode(Kind::RaiseRevision(RaiseRevision { by }))
}

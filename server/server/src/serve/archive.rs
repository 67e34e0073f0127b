//! The archive of a server: the log that is kept for it, and its writer.

use little_raft::{Builder, Replica};
use little_raft_archive::Archiver;

use super::ServeError;
use crate::config::Config;
use crate::store::Store;

/// The log that each member keeps, so that the archive can catch up after a new election or a failure of its store. `docs/archive.md` states it.
const LOG_BYTES: usize = 128 << 20;

/// Lets a member with an archive keep a longer log.
pub(super) fn keep_log(config: &Config, builder: Builder<Store>) -> Builder<Store> {
    match config.archive {
        Some(_) => builder
            .snapshot_entries(u64::MAX)
            .snapshot_bytes(LOG_BYTES..=LOG_BYTES),
        None => builder,
    }
}

/// Starts the archiver, if there is an archive.
pub(super) fn start(
    config: &Config,
    replica: &Replica<Store>,
) -> Result<Option<Archiver<Store>>, ServeError> {
    let Some((archive, settings)) = &config.archive else {
        return Ok(None);
    };
    let started = archive.write_with_revisions(replica, *settings, Store::revision);
    started.map(Some).map_err(|error| ServeError::System {
        action: "start the archiver",
        source: std::io::Error::other(error),
    })
}

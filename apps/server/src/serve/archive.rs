//! Archive support: the check before a bootstrap, and the archiver.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use apps_common::ArchiveHandle;
use littleraft::{Builder, Replica};
use littleraft_admin::cli::Staging;

use super::ServeError;
use crate::api::Api;
use crate::config::Config;
use crate::store::Store;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const WARNING_INTERVAL: Duration = Duration::from_secs(300);

/// If an archive is configured, prevents the bootstrap of an empty cluster while the archive may
/// have data.
pub(super) fn attach(config: &Config, builder: Builder<Store>) -> Builder<Store> {
    match &config.archive {
        Some((archive, _)) => archive.attach(builder),
        None => builder,
    }
}

/// Completes an interrupted restore, or fails if it must be repeated.
pub(super) fn finish_restore(config: &Config) -> Result<(), ServeError> {
    let finished = Staging::new(&config.data_dir).finish();
    finished.map_err(|source| ServeError::System {
        action: "use the data directory",
        source,
    })
}

/// Starts the archiver if an archive is configured.
pub(super) fn start(
    config: &Config,
    replica: &Replica<Store>,
) -> Result<ArchiveHandle<Store>, ServeError> {
    let started = ArchiveHandle::start(config.archive.clone(), replica, Store::revision);
    started.map_err(|error| ServeError::System {
        action: "start the archiver",
        source: io::Error::other(error),
    })
}

/// Monitors a cluster in which only some members have an archive URL. This task runs on members
/// without the URL. It logs a warning if another member has an archive URL, and reports the archive
/// as lagging while the leader has no URL.
pub(super) async fn report_missing_url(api: Arc<Api>) {
    let mut warned: Option<Instant> = None;
    loop {
        let status = api.node.status();
        let attributes = api.reader.attributes();
        if status.stopped.is_some() {
            return;
        }
        let others = status.members.iter().filter(|member| member.id != api.id);
        let others = others.filter_map(|member| attributes.get(&member.id.0));
        let archiving: Vec<_> = others.filter(|attributes| attributes.archives).collect();
        if let Some(other) = archiving.first()
            && warned.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL)
        {
            tracing::warn!(
                "this member has no --archive-url, but member {} has one; writes are not archived \
                 while this member is the leader",
                other.name
            );
            warned = Some(Instant::now());
        }
        let is_leader = |id| status.leader.is_some_and(|leader| leader.0 == id);
        let is_stalled =
            !archiving.is_empty() && !archiving.iter().any(|attributes| is_leader(attributes.id));
        {
            let mut since = api.unarchived_since.lock();
            *since = is_stalled.then(|| since.unwrap_or_else(SystemTime::now));
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

//! Archive support: log retention, the restore on an empty start, and the archiver.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};
use std::{io, thread};

use little_raft::{Builder, Replica};
use little_raft_archive::{Archiver, Staging};
use tokio::sync::{oneshot, watch};

use super::ServeError;
use crate::api::Api;
use crate::backup::restore_newest;
use crate::config::Config;
use crate::store::Store;

/// The amount of log that each member retains so that the archive can catch up after a leader
/// change or an object store outage. Documented in `docs/how-to/archive.md`.
const LOG_BYTES: u64 = 128 << 20;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const WARNING_INTERVAL: Duration = Duration::from_secs(300);

/// Increases log retention if an archive is configured.
pub(super) fn keep_log(config: &Config, builder: Builder<Store>) -> Builder<Store> {
    match config.archive {
        Some(_) => builder.options(|options| {
            (options.retained_entries, options.retained_bytes) = (None, Some(LOG_BYTES))
        }),
        None => builder,
    }
}

/// Restores an empty cluster if that is enabled. Returns `None` if a shutdown signal arrives first.
pub(super) async fn restore_if_empty(
    config: &Config,
    builder: Builder<Store>,
    mut stopping: watch::Receiver<bool>,
) -> Result<Option<Builder<Store>>, ServeError> {
    let Some((archive, _)) = config.archive.clone().filter(|_| config.restores_if_empty) else {
        return Ok(Some(builder));
    };
    // The builder of a member with data ignores the flags.
    let addresses = config.configured_members.clone();
    archive.expect_restore(addresses.map(|addresses| (addresses, &config.token[..])));
    let failed = |source| ServeError::System {
        action: "restore from the archive",
        source,
    };
    let (sender, restored) = oneshot::channel();
    let restore = move || {
        let restored = archive.restore_if_empty(builder, |archive, member, dir| {
            Ok(restore_newest(archive, member, dir)?)
        });
        drop(sender.send(restored.map_err(io::Error::other)));
    };
    // The thread is not joined at shutdown, because a restore can be interrupted at any point.
    thread::Builder::new()
        .name("restore".into())
        .spawn(restore)
        .map_err(failed)?;
    tokio::select! {
        restored = restored => {
            restored.expect("restore thread should not panic").map(Some).map_err(failed)
        }
        _ = stopping.wait_for(|stop| *stop) => Ok(None),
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
) -> Result<Option<Archiver<Store>>, ServeError> {
    let Some((archive, settings)) = &config.archive else {
        return Ok(None);
    };
    let started = archive.write_with_revisions(replica, *settings, Store::revision);
    started.map(Some).map_err(|error| ServeError::System {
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
        let (status, attributes) = (api.node.status(), api.reader.attributes());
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
            let mut since = api
                .unarchived_since
                .lock()
                .expect("mutex should not be poisoned");
            *since = is_stalled.then(|| since.unwrap_or_else(SystemTime::now));
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

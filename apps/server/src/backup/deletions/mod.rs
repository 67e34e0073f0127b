//! Finds the largest deletions in an archive, because an operator rarely knows exactly when keys
//! were deleted by mistake.

mod bursts;

use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use apps_common::{ReplayError, ReplayedState};
use littleraft::Context;
use littleraft::raw::{
    Bytes, Durable, DurableStateMachine, Encoding, LibraryState, LogId, RawStateMachine, Stager,
};
use littleraft_archive::time::Utc;
use littleraft_archive::{Archive, RecoveryTarget, WallClock};
use littleraft_cli::progress;
use prost::Message;

use self::bursts::{Burst, Bursts, Cause};
use super::point_in_time::{empty_store, scratch_dir};
use crate::command::command::Kind;
use crate::command::{Command, to_unix_nanos};
use crate::store::{Store, StoreView};

/// A store wrapper that records deletions.
struct DeletionTracker {
    store: Store,
    since: SystemTime,
    clock: WallClock,
    bursts: Bursts,
}

/// Lists the largest deletions after `since`, oldest first.
pub(super) fn list(archive: Archive, since: SystemTime) -> Result<String, ReplayError> {
    let scratch = scratch_dir()?;
    let _spinner = progress::busy("replaying");
    let clock = archive.wall_clock()?;
    let create = |dir: &Path| {
        empty_store(dir).map(|store| DeletionTracker {
            store,
            since,
            clock: clock.clone(),
            bursts: Bursts::default(),
        })
    };
    let archive = archive.since(since);
    let target = RecoveryTarget::Newest;
    let replayed = ReplayedState::unchecked(&archive, target, scratch.path(), create)?;
    let past = &replayed.past;
    let bursts = past.machine().bursts.clone().finish();
    let from = Utc(past.replayed_since().max(since));
    let to = Utc(past.time);
    let timeline = past.timeline;
    let mut text = match bursts.len() {
        0 => format!("timeline {timeline} has no deletions from {from} to {to}\n"),
        _ => format!("largest deletions on timeline {timeline} from {from} to {to}:\n"),
    };
    text.extend(bursts.iter().map(describe));
    Ok(text)
}

fn describe(burst: &Burst) -> String {
    let time = Utc(burst.first);
    let prefix = burst.prefix.escape_ascii();
    let mut description = match burst.keys {
        1 => format!("1 key \"{prefix}\""),
        keys => format!("{keys} keys with prefix \"{prefix}\""),
    };
    if let Ok(duration) = burst.last.duration_since(burst.first)
        && !duration.is_zero()
    {
        description += &format!(" over {:.1} s", duration.as_secs_f64());
    }
    if burst.cause == Cause::Lease {
        description += " (lease expired or revoked)";
    }
    let before = burst.revision_before;
    format!("  {time}: {description}; to restore the preceding state, use --revision {before}\n")
}

fn cause(command: Bytes) -> Cause {
    match Command::decode(command).map(|command| command.kind) {
        Ok(Some(Kind::LeaseRevoke(_) | Kind::ExpireLease(_))) => Cause::Lease,
        _ => Cause::Request,
    }
}

impl RawStateMachine for DeletionTracker {
    type Kind = Durable;
    type Command = Bytes;
    type Response = ();
    type Snapshot = StoreView;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;

    fn apply(&mut self, command: Bytes, context: &Context) -> io::Result<()> {
        let before = self.store.revision();
        // The result can be ignored, because a rejected command deletes nothing and a store failure
        // is reported by the next commit.
        drop(self.store.apply(command.clone(), context)?);
        let keys = self.store.deleted_after(before);
        let time = self.clock.at(to_unix_nanos(context.time));
        if time >= self.since
            && let Some(command) = Burst::new(cause(command), &keys, time, before)
        {
            self.bursts.add(command);
        }
        Ok(())
    }

    fn snapshot(&self) -> io::Result<StoreView> {
        self.store.snapshot()
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.store.restore(snapshot)
    }
}

impl DurableStateMachine for DeletionTracker {
    fn commit(&mut self, up_to: LogId, library: &LibraryState) -> io::Result<()> {
        self.store.commit(up_to, library)
    }

    fn last_persisted(&self) -> (LogId, LibraryState) {
        self.store.last_persisted()
    }

    fn is_empty(&self) -> io::Result<bool> {
        self.store.is_empty()
    }

    fn stager(&self) -> Option<Arc<dyn Stager>> {
        self.store.stager()
    }
}

//! Tests with in-memory clusters and an in-memory archive.

mod archiver;
mod attach;
mod choice;
mod clocks;
mod compaction;
mod directory;
mod failures;
mod generations;
mod http;
mod point_in_time;
mod poison;
mod restores;
mod retention;
mod simulated;
mod store;
mod timelines;
mod verification;

use std::io::{self, Read};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use littleraft::config::Config;
use littleraft::disk::MemoryDisk;
use littleraft::internal::to_unix_nanos;
use littleraft::raw::{Bytes, Encoding, InMemory, RawStateMachine};
use littleraft::transport::{Codec, MemoryCluster};
use littleraft::{Builder, Context, Replica};
use littleraft_test_support::until;
use minicbor::bytes::ByteVec;

use self::store::FaultyStore;
use crate::time::system_time;
use crate::{Archive, ArchiveError, Archiver, RecoveryTarget, Settings, Span};

const TIMEOUT: Duration = Duration::from_secs(60);
const QUICK: Settings = Settings {
    max_lag: Duration::from_millis(20),
    snapshot_interval: Duration::from_secs(3_600),
    retention: Duration::from_secs(3_600),
};
const LAZY: Settings = Settings {
    max_lag: Duration::from_secs(3_600),
    ..QUICK
};

/// The size of a snapshot's parts, so that even a small state has several of them.
const PART_BYTES: usize = 1 << 10;

fn with_small_parts(mut archive: Archive) -> Archive {
    archive.bucket.part_bytes = PART_BYTES;
    archive
}

fn config() -> Config {
    let mut config = Config::default();
    config.timeout = TIMEOUT;
    config
}

/// A command that does not raise the revision.
const SETTING: &str = "setting";

/// A command that raises the revision by two.
const DOUBLE: &str = "double";

/// A state machine that stores every command with its time.
#[derive(Clone, Debug, Default, PartialEq)]
struct List(Vec<(u64, Bytes)>);

impl RawStateMachine for List {
    type Kind = InMemory;
    type Command = Bytes;
    type Response = u64;
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;

    fn apply(&mut self, command: Bytes, context: &Context) -> io::Result<u64> {
        self.0.push((to_unix_nanos(context.time), command));
        Ok(to_unix_nanos(context.time))
    }

    fn snapshot(&self) -> io::Result<Vec<u8>> {
        let copy = |(time, command): &(u64, Bytes)| (*time, ByteVec::from(command.to_vec()));
        let list: Vec<(u64, ByteVec)> = self.0.iter().map(copy).collect();
        Ok(list.to_bytes().into())
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut bytes = Vec::new();
        snapshot.read_to_end(&mut bytes)?;
        let list = Vec::<(u64, ByteVec)>::from_bytes(bytes.into()).map_err(io::Error::other)?;
        let share = |(time, command)| (time, Vec::<u8>::from(command).into());
        self.0 = list.into_iter().map(share).collect();
        Ok(())
    }
}

impl List {
    fn revision(&self) -> u64 {
        let writes = self.0.iter().filter(|entry| entry.1 != SETTING);
        writes.map(|entry| 1 + u64::from(entry.1 == DOUBLE)).sum()
    }

    fn at(&self, time: SystemTime) -> Self {
        let earlier = self.0.iter().take_while(|(at, _)| system_time(*at) <= time);
        Self(earlier.cloned().collect())
    }
}

/// A replica with its archiver.
struct Member {
    replica: Replica<List>,
    archiver: Archiver<List>,
}

/// Returns a builder for a single-replica cluster, without a storage.
fn alone<M: RawStateMachine>() -> Builder<M> {
    let builder = Replica::builder(1).members([(1, "")]).config(config());
    builder.cluster(MemoryCluster::new().link(1))
}

impl Member {
    /// Starts a single-replica cluster, and waits until its archive is restorable.
    fn alone(archive: &Archive) -> Self {
        Self::start(alone().disk(MemoryDisk::new()), archive, QUICK).flushed()
    }

    fn start(builder: Builder<List>, archive: &Archive, settings: Settings) -> Self {
        let [member] = Self::start_all([builder], archive, settings);
        member
    }

    /// Starts the initial members of a cluster, which bootstraps once all of them are running.
    fn start_all<const N: usize>(
        builders: [Builder<List>; N],
        archive: &Archive,
        settings: Settings,
    ) -> [Self; N] {
        let replicas = builders.map(|builder| builder.start(List::default));
        replicas.map(|replica| {
            let replica = replica.expect("replica should start");
            replica.started().wait().expect("replica should start");
            Self::start_archiver(replica, archive, settings)
        })
    }

    fn start_archiver(replica: Replica<List>, archive: &Archive, settings: Settings) -> Self {
        let archiver = archive.write_with_revisions(&replica, settings, List::revision);
        let archiver = archiver.expect("archiver should start");
        Self { replica, archiver }
    }

    /// Writes a command, and returns its time.
    fn write(&self, command: &str) -> SystemTime {
        let proposed = self.replica.propose(command.to_owned().into());
        system_time(proposed.wait().expect("the store should not block writes"))
    }

    /// Writes a command, and returns its time once it is archived.
    fn write_and_flush(&self, command: &str) -> SystemTime {
        let time = self.write(command);
        self.flush();
        time
    }

    fn flush(&self) {
        until("a flush", || self.archiver.flush(Duration::from_secs(1)));
    }

    fn flushed(self) -> Self {
        self.flush();
        self
    }

    fn list(&self) -> List {
        self.replica
            .read(List::clone)
            .wait()
            .expect("read should succeed")
    }

    fn stop(self) {
        self.archiver.stop();
        self.replica
            .stop()
            .wait()
            .expect("replica should stop cleanly");
    }
}

fn new_archive() -> (Arc<FaultyStore>, Archive) {
    let store = Arc::new(FaultyStore::default());
    (
        store.clone(),
        with_small_parts(Archive::in_store(store).expect("archive should open")),
    )
}

fn replay(archive: &Archive, target: RecoveryTarget<List>) -> Result<List, ArchiveError> {
    Ok(archive
        .replay(|| Ok(List::default()), target)?
        .machine()
        .clone())
}

/// Returns the restorable ranges of each timeline.
fn spans(archive: &Archive) -> Vec<Vec<Span>> {
    let timelines = archive.contents().expect("listing should succeed").0;
    timelines
        .into_iter()
        .map(|timeline| timeline.spans)
        .collect()
}

/// Returns the names of the segments, oldest first.
fn segments(archive: &Archive) -> Vec<String> {
    objects_with(archive, "/log/2")
}

/// Returns the sorted names of the objects that contain `pattern`.
fn objects_with(archive: &Archive, pattern: &str) -> Vec<String> {
    let objects = archive.bucket.list("").expect("listing should succeed");
    let names = objects
        .into_iter()
        .map(|object| String::from(object.location));
    names.filter(|name| name.contains(pattern)).collect()
}

/// Compacts all current entries out of a replica's log.
fn compact_log(replica: &Replica<List>) {
    let last = replica.status().applied + 1;
    until("the log to be compacted", || {
        replica
            .propose("filler".into())
            .wait()
            .expect("proposal should succeed");
        replica
            .take_snapshot()
            .wait()
            .expect("snapshot should succeed");
        replica.export_entries(last, 0).wait().is_err()
    });
}

//! Reads an etcd snapshot or a copy of an etcd database.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;

use bytes::Bytes;

use super::bucket::Entries;
use super::page::{Entry, Pages};
use super::{KEY, META, corrupt, registry, version};
use crate::store::{Checkpoint, REVISION_MAX, Record, Revision, Summary};

/// The keys under which etcd stores the revisions of the last finished and the last scheduled
/// compaction.
pub const COMPACTED: [&str; 2] = ["finishedCompactRev", "scheduledCompactRev"];
/// The key of the storage version, present since etcd 3.6.
const STORAGE_VERSION: &str = "storageVersion";
/// The latest supported storage version.
const VERSION_MAX: (u32, u32) = (3, 7);

/// An etcd snapshot that has been fully read and verified.
#[derive(Debug)]
pub struct Snapshot {
    pages: Pages,
    buckets: BTreeMap<Bytes, Bytes>,
    checkpoint: Checkpoint,
    summary: Summary,
}

impl Snapshot {
    /// Returns whether a file looks like an etcd snapshot.
    ///
    /// # Errors
    ///
    /// Returns an error if the file cannot be read.
    pub fn has_magic(file: &File) -> io::Result<bool> {
        Pages::has_magic(file)
    }

    /// Reads and verifies the first `bytes` bytes of a file.
    ///
    /// # Errors
    ///
    /// Returns an error if the file is unreadable or corrupt, or was written by an unsupported
    /// version of etcd.
    pub fn open(file: File, bytes: u64) -> io::Result<Self> {
        let pages = Pages::open(file, bytes)?;
        let buckets = Entries::of_root(&pages)?.map(|entry| match entry? {
            Entry { is_bucket: true, key, value } => Ok((key, value)),
            Entry { key, .. } => Err(corrupt(format!("{} is not a bucket", key.escape_ascii()))),
        });
        let buckets = buckets.collect::<io::Result<_>>()?;
        let mut snapshot =
            Self { pages, buckets, checkpoint: Checkpoint::default(), summary: Summary::default() };
        snapshot.check_version()?;
        snapshot.summary = snapshot.summarize()?;
        snapshot.checkpoint = snapshot.read_checkpoint()?;
        snapshot.summary.revision = snapshot.checkpoint.revision;
        Ok(snapshot)
    }

    /// Returns the snapshot's summary. The hash matches that of `etcdutl snapshot status`.
    pub fn summary(&self) -> Summary {
        self.summary
    }

    /// Returns the snapshot's metadata.
    pub fn checkpoint(&self) -> &Checkpoint {
        &self.checkpoint
    }

    /// Returns the snapshot's records, oldest first.
    ///
    /// # Errors
    ///
    /// Returns an error if the file cannot be read.
    pub fn records(&self) -> io::Result<impl Iterator<Item = io::Result<(Revision, Record)>>> {
        let versions = self.entries(KEY)?.map(|entry| {
            let Entry { key, value, .. } = entry?;
            let (revision, record) = version::decode(&key, &value)?;
            Ok(record.map(|record| (revision, record)))
        });
        Ok(versions.filter_map(Result::transpose))
    }

    /// Returns the entries of a bucket. A missing bucket is treated as empty, because older etcd
    /// versions do not create all buckets.
    fn entries(&self, name: &str) -> io::Result<impl Iterator<Item = io::Result<Entry>>> {
        let value = self.buckets.get(name.as_bytes()).cloned();
        let entries = value.map(|value| Entries::of_bucket(&self.pages, value));
        Ok(entries.transpose()?.into_iter().flatten())
    }

    fn meta(&self, name: &str) -> io::Result<Option<Bytes>> {
        let mut entries = self.entries(META)?;
        let entry = entries
            .find(|result| result.as_ref().map_or(true, |found| found.key == name.as_bytes()));
        Ok(entry.transpose()?.map(|found| found.value))
    }

    fn check_version(&self) -> io::Result<()> {
        if !self.buckets.contains_key(KEY.as_bytes()) {
            return Err(corrupt("not an etcd database: the key bucket is missing"));
        }
        let Some(stored) = self.meta(STORAGE_VERSION)? else {
            return Ok(());
        };
        let stored = String::from_utf8_lossy(&stored);
        let mut numbers = stored.split('.').map(str::parse);
        match (numbers.next(), numbers.next()) {
            (Some(Ok(major)), Some(Ok(minor))) if (major, minor) <= VERSION_MAX => Ok(()),
            _ => {
                let (major, minor) = VERSION_MAX;
                let hint = format!("the latest supported version is {major}.{minor}");
                Err(corrupt(format!("written by etcd {stored}, but {hint}")))
            }
        }
    }

    /// Reads every entry once to verify and summarize the snapshot.
    fn summarize(&self) -> io::Result<Summary> {
        let mut summary = Summary::default();
        let mut last = Revision::default();
        for (name, value) in &self.buckets {
            summary.hash = crc32c::crc32c_append(summary.hash, name);
            for entry in Entries::of_bucket(&self.pages, value.clone())? {
                let Entry { key, value, .. } = entry?;
                summary.hash = crc32c::crc32c_append(summary.hash, &key);
                summary.hash = crc32c::crc32c_append(summary.hash, &value);
                if name == KEY.as_bytes() {
                    let (revision, _) = version::decode(&key, &value)?;
                    if revision <= last {
                        return Err(corrupt(format!("duplicate revision {revision}")));
                    }
                    last = revision;
                    summary.records += 1;
                }
            }
        }
        summary.revision = last.main;
        Ok(summary)
    }

    fn read_checkpoint(&self) -> io::Result<Checkpoint> {
        let mut checkpoint = Checkpoint::default();
        for name in COMPACTED {
            if let Some(stored) = self.meta(name)? {
                let (revision, _) = version::decode_revision(&stored)?;
                checkpoint.compacted = checkpoint.compacted.max(revision.main);
            }
        }
        // Compaction may have removed the latest tombstone.
        checkpoint.revision =
            checkpoint.revision.max(self.summary.revision).max(checkpoint.compacted);
        if checkpoint.revision > REVISION_MAX {
            return Err(corrupt("revision is too high"));
        }
        checkpoint.registry = registry::decode(|name| self.entries(name)?.collect())?;
        Ok(checkpoint)
    }
}

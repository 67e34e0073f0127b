//! The member file, which records a member's identity and peers in case its log is corrupt or lost.
//!
//! There are two copies. The outer one, next to the data directory, survives the loss of that
//! directory. The inner one can be written even if the parent directory is read-only.

use std::io;
use std::path::{self, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use littleraft_core::{Codec, Identity, Member, Membership, codec};
use minicbor::{Decode, Encode};

use super::{Repairer, is_mount_point};
use crate::error::{FatalCause, StartError};
use crate::storage::is_present;

/// The first line of the file, for operators. It is followed by a checksum of the rest.
const HEADER: &[u8] =
    b"Little Raft member file, format 6. Delete it only to bootstrap a new, empty cluster.\n";
const BYTES_MAX: usize = 16 << 20;
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// The contents of a member file.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
pub struct MemberFile {
    /// The identity of the data directory that this member last used.
    #[n(0)]
    pub identity: Identity,
    /// The latest membership that listed that directory.
    #[n(1)]
    pub members: Membership,
    /// Whether the data directory was a mount point.
    #[n(2)]
    pub(crate) is_mounted: bool,
    /// The latest repair and those of the preceding day, oldest first.
    #[n(3)]
    pub(crate) repairs: Vec<RepairRecord>,
}

/// The stored form of a repair. Times are relative to the Unix epoch.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
pub(crate) struct RepairRecord {
    #[n(0)]
    pub(crate) cause: String,
    #[cbor(n(1), decode_with = "codec::duration")]
    pub(crate) started_at: Duration,
    #[cbor(n(2), decode_with = "codec::optional_duration")]
    pub(crate) finished_at: Option<Duration>,
    /// The subdirectory of the data directory that holds the old data.
    #[n(3)]
    pub(crate) old_data: Option<String>,
}

impl MemberFile {
    /// Creates the file of a member that has never been repaired.
    pub(crate) fn new(identity: Identity, members: Membership) -> Self {
        Self { identity, members, is_mounted: false, repairs: Vec::new() }
    }

    pub(crate) fn others(&self) -> impl Iterator<Item = &Member> {
        let members = self.members.members.iter();
        members.filter(|member| member.id != self.identity.replica)
    }

    /// Returns whether a repair is in progress.
    pub fn is_repairing(&self) -> bool {
        self.repairs.last().is_some_and(|last| last.finished_at.is_none())
    }

    /// Returns the repairs that moved data aside during the day before `now`.
    pub(crate) fn recent_repairs(&self, now: Duration) -> impl Iterator<Item = &RepairRecord> {
        let repairs = self.repairs.iter();
        repairs.filter(move |repair| {
            repair.old_data.is_some() && now.saturating_sub(repair.started_at) < DAY
        })
    }

    /// Records the start of a repair, and drops the records that no longer count toward the limit.
    pub fn begin_repair(&mut self, cause: String, started_at: Duration, old_data: Option<String>) {
        self.repairs = self.recent_repairs(started_at).cloned().collect();
        self.repairs.push(RepairRecord { cause, started_at, finished_at: None, old_data });
    }

    /// Returns `None` if the file is corrupt, and an error if it is intact but cannot be decoded.
    fn parse(bytes: &[u8]) -> io::Result<Option<Self>> {
        // Another format has another number in its first line.
        let parts =
            bytes.splitn(2, |byte| *byte == b'\n').nth(1).and_then(<[u8]>::split_first_chunk);
        let intact = parts.filter(|(checksum, content)| {
            !content.is_empty() && **checksum == crc32c::crc32c(content).to_le_bytes()
        });
        let file = intact.map(|(_, content)| Self::from_bytes(Bytes::copy_from_slice(content)));
        let unknown = |error| io::Error::other(format!("{error}; use the binary that wrote it"));
        file.transpose().map_err(unknown)
    }
}

impl Repairer {
    /// Reads the member file, unless it lists no other member. A corrupt copy counts as missing.
    ///
    /// # Errors
    /// Fails if the only copy is unreadable, because treating it as missing could let a member that
    /// lost its disk bootstrap a second cluster. Also fails if the directory used to be a mounted
    /// volume and no longer is, so call this before the state machine creates files there.
    pub fn member_file(&self) -> Result<Option<MemberFile>, StartError> {
        let file = self.read_either_copy()?;
        // A directory that still has the inner copy was moved deliberately.
        let was_mounted = file.as_ref().is_some_and(|file| file.is_mounted);
        if was_mounted && !is_mount_point(&*self.disk, &self.dir)? && !self.has_inner_copy()? {
            let dir = self.dir.clone();
            let member_file = self.member_file_path()?;
            return Err(FatalCause::NotMounted { dir, member_file }.into());
        }
        Ok(file.filter(|file| file.others().next().is_some()))
    }

    fn read_either_copy(&self) -> Result<Option<MemberFile>, StartError> {
        let mut outcome = Ok(None);
        for path in [self.inner_path()].into_iter().chain(self.outer_path()) {
            let bytes = self.disk.read_file(&path, BYTES_MAX);
            match bytes.and_then(|bytes| MemberFile::parse(&bytes)) {
                Ok(Some(file)) => return Ok(Some(file)),
                Err(source) if is_present(&*self.disk, &path).unwrap_or(true) => {
                    let context = format!("cannot read the member file {}", path.display());
                    outcome = Err(StartError::io(context, source));
                }
                _ => {}
            }
        }
        outcome
    }

    /// Returns the path of the copy that an operator must delete to bootstrap a new cluster.
    pub(crate) fn member_file_path(&self) -> Result<PathBuf, StartError> {
        match self.outer_path() {
            Some(outer) if is_present(&*self.disk, &outer)? => Ok(outer),
            _ => Ok(self.inner_path()),
        }
    }

    /// Updates both copies, and returns a warning for each one that cannot be written. The outer
    /// copy is absent if it records no peer or volume.
    pub(crate) fn write_member_file(&self, file: &MemberFile) -> Vec<String> {
        let mut paths = vec![self.inner_path()];
        if file.is_mounted || file.others().next().is_some() {
            paths.extend(self.outer_path());
        } else {
            self.remove_outer_copy();
        }
        let content = file.to_bytes();
        let bytes = [HEADER, &crc32c::crc32c(&content).to_le_bytes(), &content].concat();
        paths.retain(|path| self.disk.read_file(path, BYTES_MAX).ok().as_ref() != Some(&bytes));
        let warnings = paths.iter().filter_map(|path| {
            let error = self.disk.replace_file(path, &bytes).err()?;
            let path = path.display();
            Some(format!(
                "cannot write the member file {path}: {error}; if the data directory is lost, this \
                 member may start as a new one"
            ))
        });
        warnings.collect()
    }

    pub(crate) fn remove_outer_copy(&self) {
        if let Some(path) = self.outer_path() {
            // The copy may not exist. If it cannot be removed, it only blocks a later bootstrap,
            // with an error that names the file.
            let _ = self.disk.remove(&path);
        }
    }

    /// Returns the path of a copy if an unrelated file, which lacks the header, is there.
    pub(crate) fn foreign_copy(&self) -> Option<PathBuf> {
        let is_foreign = |path: &PathBuf| {
            self.disk.read_file(path, HEADER.len()).is_ok_and(|start| start != HEADER)
        };
        [self.inner_path()].into_iter().chain(self.outer_path()).find(is_foreign)
    }

    pub(crate) fn has_inner_copy(&self) -> Result<bool, StartError> {
        is_present(&*self.disk, &self.inner_path())
    }

    fn inner_path(&self) -> PathBuf {
        self.dir.join("members")
    }

    fn outer_path(&self) -> Option<PathBuf> {
        let dir = path::absolute(&self.dir).ok()?;
        let mut name = dir.file_name()?.to_owned();
        name.push(".member");
        Some(dir.with_file_name(name))
    }
}

//! The mark of a member: who it is, and where the others are. The log has that, too, but the log may be damaged or gone.
//!
//! There are two copies. The one beside the data directory outlives the directory. The one within it can be written even if the folder
//! above belongs to somebody else.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{self, Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use little_raft_core::{Codec, Identity, Member, Membership, codec_struct};

use little_raft_engine::error::StartError;

use super::{DAY, Healing, Repair};

/// The file begins with this line for people. A checksum of the rest follows.
const HEAD: &[u8] = b"A member of a Little Raft group lives here. Delete this file only to begin a new, empty group. Format 1\n";
const BYTES_MAX: u64 = 16 << 20;

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Mark {
    pub(crate) identity: Identity,
    /// The newest membership that has bound this member, with the timeouts that were in force.
    pub(crate) members: Membership,
    /// Whether the data directory was a file system of its own.
    pub(super) is_mounted: bool,
    /// The repairs of the last day, oldest first, and the last one in any case.
    pub(crate) repairs: Vec<NotedRepair>,
}

/// A [`Repair`], with times since 1970.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct NotedRepair {
    pub(super) cause: String,
    pub(super) began: Duration,
    pub(super) ended: Option<Duration>,
    /// The folder with the old data, within the log's directory.
    pub(super) old_data: Option<String>,
}

codec_struct! {
    Mark { identity, members, is_mounted, repairs }
    NotedRepair { cause, began, ended, old_data }
}

impl Mark {
    pub(crate) fn others(&self) -> impl Iterator<Item = &Member> {
        let members = self.members.members.iter();
        members.filter(|member| member.id != self.identity.replica)
    }

    /// Whether a repair has begun and not ended.
    pub(crate) fn is_healing(&self) -> bool {
        self.repairs.last().is_some_and(|it| it.ended.is_none())
    }

    /// Returns the repairs that have moved data aside in the day before `now`.
    pub(super) fn repairs_of_day(&self, now: Duration) -> impl Iterator<Item = &NotedRepair> {
        let all = self.repairs.iter();
        all.filter(move |it| it.old_data.is_some() && now.saturating_sub(it.began) < DAY)
    }

    /// Notes that a repair begins. Those that are older than a day are forgotten.
    pub(crate) fn begin_repair(
        &mut self,
        cause: String,
        began: Duration,
        old_data: Option<String>,
    ) {
        self.repairs = self.repairs_of_day(began).cloned().collect();
        self.repairs.push(NotedRepair {
            cause,
            began,
            ended: None,
            old_data,
        });
    }
}

impl Healing {
    /// Returns the mark. A corrupt copy counts as missing.
    ///
    /// # Errors
    /// If no copy was read and one of them failed with an I/O error. Treating that as a missing
    /// mark could let a member that lost its disk bootstrap a second cluster.
    pub(crate) fn mark(&self) -> Result<Option<Mark>, StartError> {
        let mut outcome = Ok(None);
        for path in [self.mark_within()].into_iter().chain(self.mark_beside()) {
            match read(&path) {
                Ok(Some(mark)) => return Ok(Some(mark)),
                Err(source) if path.exists() => {
                    outcome = Err(StartError::UnreadableMemberFile { path, source });
                }
                _ => {}
            }
        }
        outcome
    }

    /// Returns the mark, if its group had other members.
    pub(crate) fn former_mark(&self) -> Result<Option<Mark>, StartError> {
        let mark = self.mark()?.filter(|mark| mark.others().next().is_some());
        // A directory with its own copy was moved to another place on purpose.
        let was_mounted = mark.as_ref().is_some_and(|mark| mark.is_mounted);
        if was_mounted && !self.is_mounted() && !self.mark_within().exists() {
            let (dir, member_file) = (self.dir.clone(), self.mark_path());
            return Err(StartError::NotMounted { dir, member_file });
        }
        Ok(mark)
    }

    /// Returns the copy that an operator has to delete to begin anew.
    pub(crate) fn mark_path(&self) -> PathBuf {
        let beside = self.mark_beside().filter(|path| path.exists());
        beside.unwrap_or_else(|| self.mark_within())
    }

    /// Writes both copies. Returns a warning for each that can't be written. A member without others needs none beside its directory.
    pub(crate) fn write_mark(&self, mark: &Mark) -> Vec<String> {
        let mut paths = vec![self.mark_within()];
        match mark.others().next() {
            Some(_) => paths.extend(self.mark_beside()),
            None => self.remove_mark_beside(),
        }
        paths.retain(|path| read(path).ok().flatten().as_ref() != Some(mark));
        let failed = paths.iter().filter_map(|path| {
            let (error, path) = (write(path, mark).err()?, path.display());
            Some(format!(
                "the mark {path} can't be written ({error}); if this member's data directory is lost, it may take itself for a new one"
            ))
        });
        failed.collect()
    }

    pub(super) fn remove_mark_beside(&self) {
        // A mark that stays only makes a later start more careful.
        let _ = self.mark_beside().map(fs::remove_file);
    }

    /// Returns a noted repair as users see it.
    pub(super) fn shown(&self, noted: &NotedRepair) -> Repair {
        let mut repair = Repair::new(noted.cause.clone(), UNIX_EPOCH + noted.began);
        repair.ended = noted.ended.map(|ended| UNIX_EPOCH + ended);
        repair.old_data = noted.old_data.as_ref().map(|it| self.log_dir.join(it));
        repair
    }

    pub(super) fn is_mounted(&self) -> bool {
        let device = |path: &Path| Some(fs::metadata(path).ok()?.dev());
        let above = self.mark_beside().and_then(|mark| device(mark.parent()?));
        device(&self.dir).is_some_and(|own| Some(own) != above)
    }

    fn mark_within(&self) -> PathBuf {
        self.log_dir.join("members")
    }

    fn mark_beside(&self) -> Option<PathBuf> {
        let dir = path::absolute(&self.dir).ok()?;
        let mut name = dir.file_name()?.to_owned();
        name.push(".member");
        Some(dir.with_file_name(name))
    }
}

/// Returns the time since 1970.
pub(crate) fn now() -> Duration {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.unwrap_or_default()
}

fn read(path: &Path) -> io::Result<Option<Mark>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(parse(&bytes))
}

fn parse(bytes: &[u8]) -> Option<Mark> {
    let (checksum, content) = bytes.strip_prefix(HEAD)?.split_first_chunk()?;
    let is_whole = u32::from_le_bytes(*checksum) == crc32c::crc32c(content);
    Mark::from_bytes(Bytes::copy_from_slice(content))
        .ok()
        .filter(|_| is_whole)
}

/// Replaces the file as a whole, durably.
fn write(path: &Path, mark: &Mark) -> io::Result<()> {
    let content = mark.to_bytes();
    let checksum = crc32c::crc32c(&content).to_le_bytes();
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".tmp");
    let mut options = File::options();
    options.write(true).create(true).truncate(true).mode(0o600);
    let mut file = options.open(&temporary)?;
    file.write_all(&[HEAD, &checksum, &content].concat())?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    path.parent().map_or(Ok(()), flush_names)
}

/// Makes the names in a folder durable.
pub(super) fn flush_names(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

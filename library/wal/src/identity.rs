//! The identity file, which records the replica that owns a data directory. The file is written
//! when the directory is created, and is rewritten at each startup to store the new incarnation
//! number.

use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher, Hasher};
use std::io;
use std::path::{Path, PathBuf};

use littleraft_core::{Codec, Identity, Member, ReplicaId};

use crate::FORMAT_VERSION;
use crate::disk::Disk;
use crate::error::{Corruption, OpenError};
use crate::recovery_plan::FormerCluster;
use crate::segment::segment_number;
use crate::small_file::{SmallFile, encode_small_file};

const NAME: &str = "identity";
const MAGIC: &[u8; 8] = b"LRIDENT\n";
const BYTES_MAX: usize = 1 << 20;

/// The identity of the replica that opens a data directory. If the directory is new, this identity
/// is recorded in it. Otherwise, this identity must match the recorded one.
#[derive(Clone, Debug)]
pub struct Bootstrap {
    /// The cluster id.
    pub cluster: u64,
    /// The replica id.
    pub replica: ReplicaId,
    /// The initial members of the cluster. If the list is empty, the members recorded in the
    /// directory are used.
    pub initial_members: Vec<Member>,
    /// The id for a new directory; see [`fresh_directory_id`]. An existing directory keeps its id.
    pub directory_id: u64,
}

/// Returns a random, nonzero id for a new data directory. The id distinguishes a directory that was
/// wiped and recreated from the original directory.
pub fn fresh_directory_id() -> u64 {
    // The standard library seeds each `RandomState` from the system's randomness.
    RandomState::new().build_hasher().finish().max(1)
}

impl Bootstrap {
    /// Returns the identity of a directory that is being created. Incarnation number 0 marks it as
    /// unfinished.
    pub(crate) fn unfinished(&self) -> Identity {
        Identity {
            cluster: self.cluster,
            replica: self.replica,
            directory_id: self.directory_id.max(1),
            incarnation: 0,
            initial_members: sorted_by_id(&self.initial_members),
        }
    }

    /// Checks these settings against the recorded identity, and reports the most informative
    /// mismatch.
    ///
    /// After quorum-loss recovery, the cluster has a new id that cannot be derived from its initial
    /// members. For a recovered directory, the check therefore also accepts the settings from
    /// before the recovery, as well as settings that list only the surviving member. In both cases,
    /// the replica runs with the recorded identity instead of the given settings.
    pub(crate) fn check(
        &self,
        recorded: &Identity,
        former: Option<&FormerCluster>,
        dir: &Path,
    ) -> Result<(), OpenError> {
        let dir = PathBuf::from(dir);
        if former.is_some_and(|former| self.matches_recovery(recorded, former)) {
            return Ok(());
        }
        let same_cluster = recorded.cluster == self.cluster;
        let same_replica = recorded.replica == self.replica;
        let (ours, given) = (
            describe(&recorded.initial_members),
            describe(&self.initial_members),
        );
        let before = former.map(|former| (former.cluster, describe(&former.initial_members)));
        let by_former = |(_, before): &&(u64, String)| *before == given && same_replica;
        if let Some((recorded, _)) = before.as_ref().filter(by_former) {
            let (recorded, given) = (*recorded, self.cluster);
            return Err(OpenError::ClusterMismatch {
                dir,
                recorded,
                given,
            });
        }
        if same_replica && !given.is_empty() && ours != given {
            let recorded = match before {
                Some((_, before)) => {
                    format!("{ours} when it was recovered, and by {before} before")
                }
                None if ours.is_empty() => return Err(OpenError::Joined { dir }),
                None => ours,
            };
            return Err(OpenError::InitialMembersMismatch {
                dir,
                recorded,
                given,
            });
        }
        if !same_cluster {
            let (recorded, given) = (recorded.cluster, self.cluster);
            return Err(OpenError::ClusterMismatch {
                dir,
                recorded,
                given,
            });
        }
        if !same_replica {
            let (recorded, given) = (recorded.replica, self.replica);
            return Err(OpenError::ReplicaMismatch {
                dir,
                recorded,
                given,
            });
        }
        Ok(())
    }

    fn matches_recovery(&self, recorded: &Identity, former: &FormerCluster) -> bool {
        let given = describe(&self.initial_members);
        let as_before =
            self.cluster == former.cluster && given == describe(&former.initial_members);
        // A directory that was created by rejoining does not record the configured initial members.
        let as_rejoined = !given.is_empty() && former.initial_members.is_empty();
        let as_left = !given.is_empty() && given == describe(&recorded.initial_members);
        let as_joined = given.is_empty() && self.cluster == recorded.cluster;
        recorded.replica == self.replica && (as_before || as_rejoined || as_left || as_joined)
    }
}

fn sorted_by_id(members: &[Member]) -> Vec<Member> {
    let mut sorted = members.to_vec();
    sorted.sort_by_key(|member| member.id);
    sorted
}

fn describe(members: &[Member]) -> String {
    let named = sorted_by_id(members)
        .into_iter()
        .map(|member| format!("{}={}", member.id, member.address));
    named.collect::<Vec<_>>().join(",")
}

/// Reads the recorded identity. Returns `None` if the directory has neither an identity nor a log.
pub(crate) fn load(disk: &dyn Disk, dir: &Path) -> Result<Option<Identity>, OpenError> {
    let path = dir.join(NAME);
    let wrong_magic = "invalid magic number for an identity file";
    let Some(file) = SmallFile::read(disk, &path, MAGIC, BYTES_MAX, wrong_magic)? else {
        if has_log(disk, dir)? {
            let what = "the file is missing, but a log exists";
            return Err(Corruption::new(&path, 0, what).into());
        }
        return Ok(None);
    };
    // Format version 0 never existed, so a version of 0 means that the file was overwritten with
    // zeros.
    if file.version != FORMAT_VERSION && file.version != 0 {
        return Err(other_format(&path, file.version));
    }
    match Identity::from_bytes(file.content(&path)?) {
        Ok(identity) => Ok(Some(identity)),
        Err(error) => Err(Corruption::new(&path, 0, error.to_string()).into()),
    }
}

fn has_log(disk: &dyn Disk, dir: &Path) -> Result<bool, OpenError> {
    let is_log = |name: &String| name == "manifest" || segment_number(name).is_some();
    match disk.list(dir) {
        Ok(names) => Ok(names.iter().any(is_log)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(OpenError::io(dir, error)),
    }
}

pub(crate) fn other_format(path: &Path, found: u32) -> OpenError {
    OpenError::FormatMismatch {
        path: path.to_path_buf(),
        found,
        known: FORMAT_VERSION,
    }
}

/// Durably replaces the directory's identity.
pub(crate) fn store(disk: &dyn Disk, dir: &Path, identity: &Identity) -> Result<(), OpenError> {
    let bytes = encode_small_file(MAGIC, &identity.to_bytes());
    disk.replace_file(&dir.join(NAME), &bytes)
        .map_err(|error| OpenError::io(&dir.join(NAME), error))
}

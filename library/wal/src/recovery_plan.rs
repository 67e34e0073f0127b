//! The recovery plan, which describes how quorum-loss recovery changes a data directory. The plan
//! is stored atomically before any of its steps are carried out.
//!
//! A recovery changes both the identity and the log. A crash between these two changes must not
//! leave the new log with the old cluster id, or the old log with the new cluster id. The plan is
//! therefore stored first, with a single rename. If no plan exists, the directory is unchanged. If
//! a plan exists, startup completes any remaining steps.
//!
//! The plan is never removed, so it also shows that the directory was recovered.

use std::io;
use std::path::Path;

use bytes::{Bytes, BytesMut};
use littleraft_core::{Codec, DecodeError, Identity, ReplicaId, Write};

use crate::body::{Record, decode_record, encode_write};
use crate::disk::Disk;
use crate::error::{AppendError, Corruption, OpenError};
use crate::identity::{self, other_format};
use crate::small_file::{SmallFile, encode_small_file};
use crate::{FORMAT_VERSION, Wal};

const NAME: &str = "recovered";
const MAGIC: &[u8; 8] = b"LRRECOV\n";
const BYTES_MAX: usize = 16 << 20;

#[derive(Clone, Debug)]
pub(crate) struct Plan {
    /// The new cluster id.
    pub(crate) cluster: u64,
    /// The write to append. It is the write that this replica would make if it had elected itself.
    pub(crate) write: Write,
}

impl Plan {
    /// Returns the replica's identity after the recovery, even if the recovery is not complete yet.
    pub(crate) fn new_identity(&self, recorded: Identity) -> Identity {
        Identity {
            cluster: self.cluster,
            ..recorded
        }
    }

    /// Loads the plan in `dir`. Returns `None` if the directory was never recovered.
    pub(crate) fn load(
        disk: &dyn Disk,
        dir: &Path,
        owner: &Identity,
    ) -> Result<Option<Self>, OpenError> {
        let path = dir.join(NAME);
        let wrong_magic = "invalid magic number for a recovery plan";
        let Some(file) = SmallFile::read(disk, &path, MAGIC, BYTES_MAX, wrong_magic)? else {
            return Ok(None);
        };
        if file.version > FORMAT_VERSION && file.is_valid {
            return Err(other_format(&path, file.version));
        }
        let corrupt = |what: &str| Err(Corruption::new(&path, 0, what).into());
        match Self::decode(file.content(&path)?) {
            Ok((replica, directory_id, plan)) => {
                if (replica, directory_id) != (owner.replica, owner.directory_id) {
                    return corrupt("it belongs to another data directory");
                }
                Ok(Some(plan))
            }
            Err(error) => corrupt(&error.to_string()),
        }
    }

    /// Returns an error if `dir` contains a plan. This check is used for a directory whose replica
    /// was never started, because such a directory cannot have been recovered.
    pub(crate) fn check_absent(
        disk: &dyn Disk,
        dir: &Path,
        owner: &Identity,
    ) -> Result<(), OpenError> {
        match Self::load(disk, dir, owner)? {
            None => Ok(()),
            Some(_) => {
                let what = "a quorum-loss recovery plan exists, but the identity file shows that the \
                     replica was never started";
                Err(Corruption::new(dir.join(NAME), 0, what).into())
            }
        }
    }

    /// Durably stores the plan. The rename is the commit point of the recovery.
    pub(crate) fn store(
        &self,
        disk: &dyn Disk,
        dir: &Path,
        owner: &Identity,
    ) -> Result<(), OpenError> {
        let bytes = encode_small_file(MAGIC, &self.encode(owner));
        disk.replace_file(&dir.join(NAME), &bytes)
            .map_err(|error| OpenError::io(&dir.join(NAME), error))
    }

    fn encode(&self, owner: &Identity) -> BytesMut {
        let mut out = BytesMut::new();
        owner.replica.encode(&mut out);
        owner.directory_id.encode(&mut out);
        self.cluster.encode(&mut out);
        encode_write(&self.write, 0, &mut out);
        out
    }

    fn decode(mut input: Bytes) -> Result<(ReplicaId, u64, Self), DecodeError> {
        let owner = (Codec::decode(&mut input)?, Codec::decode(&mut input)?);
        let plan = Self {
            cluster: Codec::decode(&mut input)?,
            write: decode_write(input)?,
        };
        Ok((owner.0, owner.1, plan))
    }

    /// Returns whether the plan's write is still missing from the log. Once appended, the write is
    /// never overwritten by the new cluster.
    pub(crate) fn is_pending(&self, wal: &Wal) -> bool {
        let Some(last) = self.write.entries.last().map(|entry| entry.position) else {
            return true;
        };
        wal.with_log(|log| {
            log.base.position.index < last.index && log.term_at(last.index) != Some(last.term)
        })
    }

    /// Checks that the plan's write can be appended to the log.
    pub(crate) fn check(&self, wal: &Wal) -> Result<(), OpenError> {
        wal.check(&[&self.write]).map_err(open_error)
    }

    /// Appends the write if the log does not have it yet.
    pub(crate) fn append_missing(&self, wal: &mut Wal) -> Result<(), OpenError> {
        if !self.is_pending(wal) {
            return Ok(());
        }
        let (base, entries) = (self.write.base.as_deref(), &self.write.entries);
        if !wal.with_log(|log| log.can_append_after(base, entries)) {
            let what = "cannot finish the quorum-loss recovery: the log is missing entries that must \
                 precede the entries in this recovery plan";
            return Err(Corruption::new(wal.dir().join(NAME), 0, what).into());
        }
        wal.append(&[&self.write]).map_err(open_error)?;
        Ok(())
    }

    /// Completes the recovery. The identity file is updated first and the log second, so that even
    /// a binary that ignores recovery plans never finds a single-voter log with the old cluster id.
    pub(crate) fn finish(
        &self,
        disk: &dyn Disk,
        dir: &Path,
        recorded: Identity,
        wal: &mut Wal,
    ) -> Result<(), OpenError> {
        identity::store(disk, dir, &self.new_identity(recorded))?;
        self.append_missing(wal)
    }
}

/// Decodes the write of a plan, which is the rest of `input`.
fn decode_write(mut input: Bytes) -> Result<Write, DecodeError> {
    let total = input.len();
    let Ok(Record::Write {
        hard_state,
        base,
        entries,
        ..
    }) = decode_record(&mut input, total)
    else {
        return Err(DecodeError::Invalid("invalid recovery plan record".into()));
    };
    if !input.is_empty() {
        return Err(DecodeError::Trailing(input.len()));
    }
    // Startup uses the plan's last entry to detect that the write is already in the log. If the
    // plan had no entries, every startup would repeat the write and overwrite newer entries.
    if entries.is_empty() {
        let what = "recovery plan without entries";
        return Err(DecodeError::Invalid(what.into()));
    }
    Ok(Write {
        number: 0,
        hard_state,
        base: base.map(Box::new),
        entries: entries.into(),
    })
}

fn open_error(error: AppendError) -> OpenError {
    match error {
        AppendError::NoSpace { dir, .. } => OpenError::io(&dir, io::ErrorKind::StorageFull.into()),
        AppendError::Failed { file, source } => OpenError::io(&file, source),
        other => OpenError::io(Path::new(NAME), io::Error::other(other)),
    }
}

//! A stager for the simulated durable state machine, so that incoming snapshots pass through the
//! library's staging code.

use std::io;
use std::io::Read;
use std::path::{Path, PathBuf};

use littleraft::raw::{LogId, Stager};
use littleraft_testing::internal::disk::{STATE_DIR, SimDisk};
use littleraft_testing::internal::random::hash;
use littleraft_wal::Disk;

/// Stores each snapshot in a file whose name contains its index and its checksum.
#[derive(Clone)]
pub(crate) struct SimStager(pub(crate) SimDisk);

impl Stager for SimStager {
    fn stage(&self, position: LogId, snapshot: &mut dyn Read) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        snapshot.read_to_end(&mut bytes)?;
        let name = format!("{}-{:x}.tmp", position.index, hash(0, &bytes));
        self.0.replace_file(&path(&name), &bytes)?;
        Ok(name.into_bytes())
    }
}

impl SimStager {
    /// Reads the staged snapshot whose name is in `placeholder`. A corrupt file is reported as
    /// `NotFound`, which is the error that the library expects for an unusable staged snapshot.
    pub(crate) fn load(&self, placeholder: &mut dyn Read) -> io::Result<Vec<u8>> {
        let name = io::read_to_string(placeholder)?;
        let bytes = self.0.read_file(&path(&name), usize::MAX)?;
        let is_intact = name.ends_with(&format!("-{:x}.tmp", hash(0, &bytes)));
        is_intact.then_some(bytes).ok_or(io::ErrorKind::NotFound.into())
    }

    /// Deletes the staged snapshots that a durable state at `index` has made obsolete.
    pub(crate) fn remove_up_to(&self, index: u64) -> io::Result<()> {
        for name in self.0.list(STATE_DIR.as_ref())? {
            let staged = name.split_once('-').and_then(|(at, _)| at.parse::<u64>().ok());
            if staged.is_some_and(|staged| staged <= index) {
                self.0.remove(&path(&name))?;
            }
        }
        Ok(())
    }
}

fn path(name: &str) -> PathBuf {
    Path::new(STATE_DIR).join(name)
}

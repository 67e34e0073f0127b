//! Resumable snapshot transfers on the receiving side. A partially received snapshot is kept when
//! its writer is dropped, so that a later writer can resume the transfer.

use littleraft_core::{LogId, SnapshotMeta};

use super::{BUFFER_BYTES, SnapshotStore, SnapshotWriter};
use crate::error::Error;
use crate::fs::{IoError, if_exists};
use crate::segment::file_number;

/// The file name suffix of partially received snapshots.
const PART: &str = ".part";

pub(super) fn is_part(name: &str) -> bool {
    let mut position = name.split_inclusive('-').take(2);
    name.ends_with(PART) && position.all(|number| file_number(number, "-").is_some())
}

impl SnapshotStore {
    /// Starts or resumes receiving a snapshot. Chunks written earlier for the same position and
    /// `content_id`, which becomes part of a file name, are kept even across restarts. Other
    /// partially received snapshots are removed.
    ///
    /// After a power loss, the earlier chunks may be corrupt, so verify the whole snapshot before
    /// finishing it.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub fn receive(&self, base: &SnapshotMeta, content_id: &str) -> Result<SnapshotWriter, Error> {
        let LogId { index, term } = base.position;
        let part = format!("{index:016x}-{term:016x}-{content_id}{PART}");
        self.remove_parts(|name| name != part)?;
        if let Some(file) = if_exists(self.dir().open_file(&part))? {
            let mut writer = self.writer(base, file);
            if writer.resume()? {
                writer.make_resumable();
                return Ok(writer);
            }
        }
        let file = self.dir().create_file(&part)?;
        let mut writer = self.writer(base, file);
        writer.flush()?;
        writer.make_resumable();
        Ok(writer)
    }

    pub(super) fn remove_parts(&self, should_remove: impl Fn(&str) -> bool) -> Result<(), IoError> {
        for name in self.dir().list()? {
            if is_part(&name) && should_remove(&name) {
                self.dir().remove_file(&name)?;
            }
        }
        Ok(())
    }
}

impl SnapshotWriter {
    /// Abandons a snapshot that is being received, and removes its file.
    pub fn discard(mut self) {
        self.unfinished.is_kept = false;
    }

    /// Keeps the file if the writer is dropped. [`SnapshotWriter::write`] then neither buffers nor
    /// syncs.
    fn make_resumable(&mut self) {
        self.unfinished.is_kept = true;
    }

    /// Resumes from the file's existing content if the file starts with this snapshot's header.
    /// Returns whether the header matched.
    fn resume(&mut self) -> Result<bool, IoError> {
        let mut header = vec![0; self.buffer.len()];
        let filled = self.file.read_at(&mut header, 0)?;
        if filled < header.len() || header != self.buffer {
            return Ok(false);
        }
        self.written = self.content_offset;
        let mut bytes = vec![0; BUFFER_BYTES];
        loop {
            let count = self.file.read_at(&mut bytes, self.written)?;
            if count == 0 {
                break;
            }
            self.checksum = crc32c::crc32c_append(self.checksum, &bytes[..count]);
            self.written += count as u64;
        }
        self.length = self.written - self.content_offset;
        self.buffer.clear();
        Ok(true)
    }
}

//! The flight recorder's files. A recording is split into numbered files, and the oldest ones are
//! deleted.

use std::io::{self, Error, ErrorKind};
use std::iter;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use little_raft_engine::RecordingChunk;
use little_raft_wal::{Disk, DiskFile};
use miniz_oxide::deflate::compress_to_vec;
use miniz_oxide::inflate::decompress_to_vec_with_limit;

/// The recorder's subdirectory in the data directory.
const DIR_NAME: &str = "record";
/// The header of an uncompressed file. It includes the library version, because a recording can
/// only be replayed by the version that wrote it.
const HEAD: &str = concat!("a record of little-raft ", env!("CARGO_PKG_VERSION"), "\n");
/// The header of a completed file. The rest of the file is compressed with DEFLATE, which works
/// well because heartbeats are repetitive.
const PACKED: &str = concat!(
    "a packed record of little-raft ",
    env!("CARGO_PKG_VERSION"),
    "\n"
);
/// The name of the temporary file that receives the compressed data. It replaces the uncompressed
/// file once compression is complete.
const PACKING: &str = "packing";
/// The compression level. Higher levels are slower and gain little.
const LEVEL: u8 = 1;
/// The size limit of a decompressed file, which holds a replica's state and a few megabytes of
/// inputs.
const FILE_BYTES_MAX: usize = 1 << 30;

/// The size of the length and checksum that precede each chunk.
const PART_HEAD: usize = 8;

/// A writer that retains the newest files of a recording. Writes are not synced, so the latest data
/// can be lost if the host crashes.
pub struct RecordFiles {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    max_bytes: u64,
    /// The current file and its length. After an error, this is `None` until the next file starts.
    file: Option<(Arc<dyn DiskFile>, u64)>,
}

impl RecordFiles {
    /// Creates a writer that uses about `max_bytes` bytes in the data directory.
    pub fn new(disk: Arc<dyn Disk>, data_dir: &Path, max_bytes: u64) -> Self {
        Self {
            disk,
            dir: data_dir.join(DIR_NAME),
            max_bytes,
            file: None,
        }
    }

    /// Appends a chunk.
    ///
    /// # Errors
    /// Returns an error if the write fails. Recording resumes with the next file.
    pub fn keep(&mut self, part: &RecordingChunk) -> io::Result<()> {
        if part.begins_chunk {
            self.file = None;
            self.file = Some((self.begin_file()?, HEAD.len() as u64));
        }
        if let Some((file, length)) = &mut self.file {
            let mut bytes = BytesMut::with_capacity(PART_HEAD + part.bytes.len());
            bytes.put_u32_le(part.bytes.len() as u32);
            bytes.put_u32_le(crc32c::crc32c(&part.bytes));
            bytes.extend_from_slice(&part.bytes);
            let written = file.write_at(&bytes, *length);
            *length += bytes.len() as u64;
            if written.is_err() {
                self.file = None;
            }
            written?;
        }
        Ok(())
    }

    fn begin_file(&self) -> io::Result<Arc<dyn DiskFile>> {
        self.disk.create_dir(&self.dir)?;
        let mut names = self.disk.list(&self.dir)?;
        names.retain(|name| name != PACKING);
        if let Some(last) = names.last() {
            // If compression fails, the file stays uncompressed.
            let _ = self.pack(&self.dir.join(last));
        }
        let mut bytes = 0;
        for name in names.iter().rev() {
            let path = self.dir.join(name);
            bytes += self.disk.open(&path)?.length()?;
            if bytes > self.max_bytes {
                self.disk.remove(&path)?;
            }
        }
        let newest = names.last().and_then(|name| name.parse().ok());
        let number: u64 = newest.map_or(1, |newest: u64| newest + 1);
        let file = self.disk.create(&self.dir.join(format!("{number:010}")))?;
        file.write_at(HEAD.as_bytes(), 0)?;
        Ok(file)
    }

    /// Compresses a completed file.
    fn pack(&self, path: &Path) -> io::Result<()> {
        let file = self.disk.open(path)?;
        let mut head = [0; HEAD.len()];
        if file.read_at(&mut head, 0)? < head.len() || head != HEAD.as_bytes() {
            return Ok(());
        }
        let Some(chunk) = content(&*file)? else {
            return Ok(());
        };
        // Some file systems on Windows cannot replace an open file.
        drop(file);
        let packed = compress_to_vec(&chunk, LEVEL);
        let new = self.dir.join(PACKING);
        let file = self.disk.create(&new)?;
        file.write_at(&[PACKED.as_bytes(), &packed].concat(), 0)?;
        // Sync the compressed file before it replaces the original, which is already on disk. This
        // is the recorder's only sync, and it happens once every few megabytes.
        file.sync_data()?;
        self.disk.rename(&new, path)
    }
}

/// Returns the contents of a file without its header, or `None` if the file was written by a
/// different library version.
fn content(file: &dyn DiskFile) -> io::Result<Option<Bytes>> {
    let mut bytes = vec![0; file.length()? as usize];
    let length = file.read_at(&mut bytes, 0)?;
    bytes.truncate(length);
    if let Some(packed) = bytes.strip_prefix(PACKED.as_bytes()) {
        // If the file is corrupt, keep the prefix that could be decompressed.
        let whole = decompress_to_vec_with_limit(packed, FILE_BYTES_MAX);
        return Ok(Some(whole.unwrap_or_else(|error| error.output).into()));
    }
    let mut bytes = Bytes::from(bytes);
    let is_ours = bytes.starts_with(HEAD.as_bytes());
    Ok(is_ours.then(|| bytes.split_off(HEAD.len())))
}

/// Returns the files of a recording, oldest first, each as a list of chunks. A file ends at its
/// first corrupt or incomplete chunk. Files from other versions are skipped.
///
/// # Errors
/// Returns an error if `data_dir` has no recording, or if all of it was written by other versions.
pub fn read(disk: &dyn Disk, data_dir: &Path) -> io::Result<Vec<Vec<Bytes>>> {
    let dir = data_dir.join(DIR_NAME);
    let mut chunks = Vec::new();
    let names = disk.list(&dir)?.into_iter();
    for name in names.filter(|name| name != PACKING) {
        let file = disk.open(&dir.join(name))?;
        if let Some(mut chunk) = content(&*file)? {
            chunks.push(iter::from_fn(|| next_part(&mut chunk)).collect());
        }
    }
    if chunks.is_empty() {
        let text = "the recording was written by a different version of this binary";
        return Err(Error::new(ErrorKind::InvalidData, text));
    }
    Ok(chunks)
}

fn next_part(chunk: &mut Bytes) -> Option<Bytes> {
    let (length, checksum) = (
        chunk.try_get_u32_le().ok()? as usize,
        chunk.try_get_u32_le().ok()?,
    );
    let part = (length <= chunk.len()).then(|| chunk.split_to(length))?;
    (crc32c::crc32c(&part) == checksum).then_some(part)
}

#[cfg(test)]
mod tests {
    use little_raft_wal::RealDisk;

    use super::*;

    fn part(begins_chunk: bool, bytes: &'static str) -> RecordingChunk {
        let bytes = bytes.into();
        RecordingChunk {
            begins_chunk,
            bytes,
        }
    }

    #[test]
    fn oldest_files_are_deleted_and_corrupt_chunks_are_skipped() {
        let data_dir = std::env::temp_dir().join(format!("record-{}", std::process::id()));
        // Compression makes such small files slightly larger.
        let max_bytes = 2 * (PACKED.len() + 2 * (PART_HEAD + 1) + 8) as u64;
        let mut files = RecordFiles::new(Arc::new(RealDisk), &data_dir, max_bytes);
        for bytes in ["a", "b", "c", "d"] {
            files
                .keep(&part(true, bytes))
                .expect("write should succeed");
            files.keep(&part(false, "+")).expect("write should succeed");
        }
        let chunks = read(&RealDisk, &data_dir).expect("recording should be readable");
        assert_eq!(
            chunks,
            [["b", "+"], ["c", "+"], ["d", "+"]],
            "two completed files and the current one"
        );
        let path = |name| data_dir.join(DIR_NAME).join(name);
        std::fs::write(path("0000000002"), "another").expect("write should succeed");
        let mut corrupt = std::fs::read(path("0000000004")).expect("recording should be readable");
        *corrupt.last_mut().expect("file should not be empty") ^= 1;
        std::fs::write(path("0000000004"), corrupt).expect("write should succeed");
        let chunks = read(&RealDisk, &data_dir).expect("recording should be readable");
        assert_eq!(chunks, [vec!["c", "+"], vec!["d"]]);
        drop(files);
        std::fs::remove_dir_all(data_dir).expect("temp dir should be removable");
    }
}

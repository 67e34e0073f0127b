//! The files of a record: one for each piece. The oldest ones go.

use std::io::{self, Error, ErrorKind};
use std::iter;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use little_raft_wal::{Disk, DiskFile};
use miniz_oxide::deflate::compress_to_vec;
use miniz_oxide::inflate::decompress_to_vec_with_limit;

use little_raft_engine::Recording;

/// The folder in the data directory of a replica.
const FOLDER: &str = "record";
/// Each file begins with this. Only the algorithm that has written a record can play it.
const HEAD: &str = concat!("a record of little-raft ", env!("CARGO_PKG_VERSION"), "\n");
/// A file begins with this once its piece is over. The rest is packed, in the format deflate: heartbeats are much alike.
const PACKED: &str = concat!(
    "a packed record of little-raft ",
    env!("CARGO_PKG_VERSION"),
    "\n"
);
/// The file that takes the place of another one as soon as it is whole.
const PACKING: &str = "packing";
/// The effort of packing. More takes longer, and gains little.
const LEVEL: u8 = 1;
/// A piece has no more bytes. It's the state of a replica and some megabytes.
const PIECE_MAX: usize = 1 << 30;

/// Each part has its length and its checksum in front.
const PART_HEAD: usize = 8;

/// Keeps the newest pieces of a record. Nothing is flushed: what a machine that dies has not written is lost.
pub struct RecordFiles {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    bytes_max: u64,
    /// The file of the present piece, and its length. After an error there is none until the next piece.
    file: Option<(Arc<dyn DiskFile>, u64)>,
}

impl RecordFiles {
    /// Keeps about `bytes_max` bytes in the data directory of a replica.
    pub fn new(disk: Arc<dyn Disk>, data_dir: &Path, bytes_max: u64) -> Self {
        Self {
            disk,
            dir: data_dir.join(FOLDER),
            bytes_max,
            file: None,
        }
    }

    /// Keeps the next part.
    ///
    /// # Errors
    /// If it can't be written. The next piece is tried again.
    pub fn keep(&mut self, part: &Recording) -> io::Result<()> {
        if part.begins_piece {
            self.file = None;
            self.file = Some((self.begin_piece()?, HEAD.len() as u64));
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

    fn begin_piece(&self) -> io::Result<Arc<dyn DiskFile>> {
        self.disk.create_dir(&self.dir)?;
        let mut names = self.disk.list(&self.dir)?;
        names.retain(|name| name != PACKING);
        if let Some(last) = names.last() {
            // One that can't be packed stays as it is.
            let _ = self.pack(&self.dir.join(last));
        }
        let mut bytes = 0;
        for name in names.iter().rev() {
            let path = self.dir.join(name);
            bytes += self.disk.open(&path)?.length()?;
            if bytes > self.bytes_max {
                self.disk.remove(&path)?;
            }
        }
        let newest = names.last().and_then(|name| name.parse().ok());
        let number: u64 = newest.map_or(1, |newest: u64| newest + 1);
        let file = self.disk.create(&self.dir.join(format!("{number:010}")))?;
        file.write_at(HEAD.as_bytes(), 0)?;
        Ok(file)
    }

    /// Packs a piece that is over, so that more of them fit.
    fn pack(&self, path: &Path) -> io::Result<()> {
        let file = self.disk.open(path)?;
        let mut head = [0; HEAD.len()];
        if file.read_at(&mut head, 0)? < head.len() || head != HEAD.as_bytes() {
            return Ok(());
        }
        let Some(piece) = content(&*file)? else {
            return Ok(());
        };
        let packed = compress_to_vec(&piece, LEVEL);
        let new = self.dir.join(PACKING);
        let file = self.disk.create(&new)?;
        file.write_at(&[PACKED.as_bytes(), &packed].concat(), 0)?;
        // The piece that goes is on the disk already. This is the only flush, once in megabytes.
        file.sync_data()?;
        self.disk.rename(&new, path)
    }
}

/// Returns what a file has behind its head, unless it's of another version of this program.
fn content(file: &dyn DiskFile) -> io::Result<Option<Bytes>> {
    let mut bytes = vec![0; file.length()? as usize];
    let length = file.read_at(&mut bytes, 0)?;
    bytes.truncate(length);
    if let Some(packed) = bytes.strip_prefix(PACKED.as_bytes()) {
        // Of a damaged file, the beginning is left.
        let whole = decompress_to_vec_with_limit(packed, PIECE_MAX);
        return Ok(Some(whole.unwrap_or_else(|error| error.output).into()));
    }
    let mut bytes = Bytes::from(bytes);
    let is_ours = bytes.starts_with(HEAD.as_bytes());
    Ok(is_ours.then(|| bytes.split_off(HEAD.len())))
}

/// Returns the pieces of a record, the oldest first, each with its parts. A piece ends before a part that is damaged, or that a dead
/// machine had not written. Pieces of other versions of this program are left out.
///
/// # Errors
/// If there is no record at `data_dir`, or all of it is of other versions.
#[cfg_attr(
    not(feature = "internals"),
    expect(dead_code, reason = "only the tools read")
)]
pub fn read(disk: &dyn Disk, data_dir: &Path) -> io::Result<Vec<Vec<Bytes>>> {
    let dir = data_dir.join(FOLDER);
    let mut pieces = Vec::new();
    let names = disk.list(&dir)?.into_iter();
    for name in names.filter(|name| name != PACKING) {
        let file = disk.open(&dir.join(name))?;
        if let Some(mut piece) = content(&*file)? {
            pieces.push(iter::from_fn(|| next_part(&mut piece)).collect());
        }
    }
    if pieces.is_empty() {
        let text = "all of it is of other versions of this program";
        return Err(Error::new(ErrorKind::InvalidData, text));
    }
    Ok(pieces)
}

fn next_part(piece: &mut Bytes) -> Option<Bytes> {
    let (length, checksum) = (
        piece.try_get_u32_le().ok()? as usize,
        piece.try_get_u32_le().ok()?,
    );
    let part = (length <= piece.len()).then(|| piece.split_to(length))?;
    (crc32c::crc32c(&part) == checksum).then_some(part)
}

#[cfg(test)]
mod tests {
    use little_raft_wal::RealDisk;

    use super::*;

    fn part(begins_piece: bool, bytes: &'static str) -> Recording {
        let bytes = bytes.into();
        Recording {
            begins_piece,
            bytes,
        }
    }

    #[test]
    fn the_oldest_pieces_go_and_only_whole_parts_are_read() {
        let data_dir = std::env::temp_dir().join(format!("record-{}", std::process::id()));
        // As small as they are, packing makes them a little larger.
        let bytes_max = 2 * (PACKED.len() + 2 * (PART_HEAD + 1) + 8) as u64;
        let mut files = RecordFiles::new(Arc::new(RealDisk), &data_dir, bytes_max);
        for bytes in ["a", "b", "c", "d"] {
            files.keep(&part(true, bytes)).expect("there is room");
            files.keep(&part(false, "+")).expect("there is room");
        }
        let pieces = read(&RealDisk, &data_dir).expect("it is there");
        assert_eq!(
            pieces,
            [["b", "+"], ["c", "+"], ["d", "+"]],
            "two, and the present one"
        );
        let path = |name| data_dir.join(FOLDER).join(name);
        std::fs::write(path("0000000002"), "another").expect("it is written");
        let mut damaged = std::fs::read(path("0000000004")).expect("it is there");
        *damaged.last_mut().expect("it has bytes") ^= 1;
        std::fs::write(path("0000000004"), damaged).expect("it is written");
        let pieces = read(&RealDisk, &data_dir).expect("it is there");
        assert_eq!(pieces, [vec!["c", "+"], vec!["d"]]);
        std::fs::remove_dir_all(data_dir).expect("it is there");
    }
}

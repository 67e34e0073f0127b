//! The file of a backup: the store's snapshot, zeros up to a multiple of 512 bytes, and the SHA-256 of everything
//! before it. etcd's backups have the same frame, by which its clients recognize a complete file. Their content is
//! [another one](etcd), which can be restored as well.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek, Write};
use std::path::PathBuf;

use clap::Args;
use little_raft::raw::{RawStateMachine, Snapshot};
use little_raft_cli::progress;
use sha2::{Digest, Sha256};

use super::etcd;
use crate::store::{Store, StoreView, Summary, summary};

const BLOCK_BYTES: u64 = 512;
const HASH_BYTES: u64 = 32;
const BUFFER_BYTES: usize = 256 << 10;
const NO_HASH: &str = "it is etcd's, and has no SHA-256 at its end; if it was copied from the data directory of an etcd \
    that was stopped, add --skip-hash-check";

/// A summary of a backup file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Content {
    /// The summary of the store.
    pub summary: Summary,
    /// The size of the file in bytes.
    pub bytes: u64,
}

/// A backup file that was read to its end and checked: one of ours, or one of etcd.
#[derive(Debug)]
pub struct Backup {
    /// The summary of the file.
    pub content: Content,
    format: Format,
}

#[derive(Debug)]
enum Format {
    Ours(File),
    Etcd(Box<etcd::Snapshot>),
}

/// Writes a complete backup file.
///
/// # Errors
/// If the store can't be read, or `out` can't be written.
pub fn write(view: &mut StoreView, out: &mut dyn Write) -> io::Result<()> {
    let mut out = Hashed {
        inner: out,
        hash: Sha256::new(),
        bytes: 0,
    };
    view.write_to(&mut out)?;
    let padding = out.bytes.next_multiple_of(BLOCK_BYTES) - out.bytes;
    out.write_all(&vec![0; padding as usize])?;
    let hash = out.hash.finalize();
    out.inner.write_all(&hash)
}

/// The arguments that name a backup.
#[derive(Args, Clone, Debug)]
pub struct BackupArgs {
    /// Backup file. It can be a snapshot of etcd 3.4 to 3.7, too. `restore` also takes the URL of an archive.
    pub file: PathBuf,
    /// Accept a file without a SHA-256 at its end: a copy of member/snap/db from the data directory of an etcd that was
    /// stopped
    #[arg(long)]
    pub skip_hash_check: bool,
}

impl Backup {
    /// Reads a file to its end, and checks all of it.
    ///
    /// # Errors
    /// If it can't be read, is no backup, is cut off, or is damaged.
    pub fn open(args: &BackupArgs) -> io::Result<Self> {
        let mut file = File::open(&args.file)?;
        let bytes = file.metadata()?.len();
        let is_etcds = etcd::Snapshot::is_in(&file)?;
        let has_hash = bytes % BLOCK_BYTES == HASH_BYTES;
        match has_hash {
            _ if args.skip_hash_check && is_etcds => {}
            true => check_hash(&mut file, bytes)?,
            false if is_etcds && bytes % BLOCK_BYTES == 0 => return Err(damaged(NO_HASH)),
            false => return Err(damaged("it is no backup, or not all of one")),
        }
        let (summary, format) = if is_etcds {
            let hash_bytes = if has_hash { HASH_BYTES } else { 0 };
            let snapshot = etcd::Snapshot::open(file, bytes - hash_bytes)?;
            (snapshot.summary(), Format::Etcd(snapshot.into()))
        } else {
            file.rewind()?;
            let summary = summary(&mut BufReader::with_capacity(BUFFER_BYTES, &file))?;
            (summary, Format::Ours(file))
        };
        let content = Content { summary, bytes };
        Ok(Self { content, format })
    }

    /// Returns whether it is a snapshot of etcd.
    pub fn is_etcds(&self) -> bool {
        matches!(self.format, Format::Etcd(_))
    }

    /// Replaces the content of a store. It takes effect with the store's next commit.
    ///
    /// # Errors
    /// If the file can't be read any more, or the store can't be written.
    pub fn restore(self, store: &mut Store) -> io::Result<()> {
        match self.format {
            Format::Ours(file) => store.restore(&mut reader(file, "restoring")?),
            Format::Etcd(snapshot) => {
                let bar = progress::count("restoring", self.content.summary.records);
                let records = bar.wrap_iter(snapshot.records()?);
                store.replace(snapshot.point().clone(), records)
            }
        }
    }

    /// Writes the same as a snapshot of etcd into an empty file, which can be read as well.
    ///
    /// # Errors
    /// If one of the files can't be read or written.
    pub fn write_for_etcd(self, out: &mut File) -> io::Result<()> {
        match self.format {
            Format::Ours(file) => etcd::write(&mut reader(file, "converting")?, out),
            Format::Etcd(_) => Err(io::Error::other("it is a snapshot of etcd already")),
        }
    }
}

/// Reads a file from its beginning, and shows how far that is.
fn reader(mut file: File, what: &'static str) -> io::Result<impl Read> {
    file.rewind()?;
    let bar = progress::bytes(what, file.metadata()?.len());
    Ok(bar.wrap_read(BufReader::with_capacity(BUFFER_BYTES, file)))
}

/// Checks the SHA-256 at the end of a file.
fn check_hash(file: &mut File, bytes: u64) -> io::Result<()> {
    let read = progress::bytes("checking", bytes).wrap_read(file);
    let mut whole = BufReader::with_capacity(BUFFER_BYTES, read).take(bytes - HASH_BYTES);
    let mut hash = Sha256::new();
    io::copy(&mut whole, &mut hash)?;
    let mut expected = Vec::new();
    whole.into_inner().read_to_end(&mut expected)?;
    match hash.finalize()[..] == expected[..] {
        true => Ok(()),
        false => Err(damaged("its SHA-256 is wrong")),
    }
}

fn damaged(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

struct Hashed<'a> {
    inner: &'a mut dyn Write,
    hash: Sha256,
    bytes: u64,
}

impl Write for Hashed<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.inner.write(bytes)?;
        self.hash.update(&bytes[..written]);
        self.bytes += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

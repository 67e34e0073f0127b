//! The backup file format: a store snapshot, padding to a multiple of 512 bytes, and a SHA-256
//! checksum of all preceding bytes. The padding consists of zeros, followed since 0.4.0 by
//! `LRCLUSTR` and the little-endian cluster ID.
//!
//! etcd's backups use the same framing, and etcd clients rely on it to recognize a complete file.
//! The data inside an etcd backup is in [a different format](etcd), but this server can restore
//! such backups too.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use clap::Args;
use digest_io::IoWrapper;
use littleraft::raw::{RawStateMachine, Snapshot};
use littleraft_cli::progress;
use sha2::{Digest, Sha256};

use super::etcd;
use super::pipe::read_snapshot;
use crate::store::{Store, StoreView, Summary, summary};

const BLOCK_BYTES: u64 = 512;
const HASH_BYTES: u64 = 32;
const CLUSTER_MAGIC: [u8; 8] = *b"LRCLUSTR";
/// The size of the magic and the cluster ID.
const TRAILER_BYTES: u64 = 16;
const BUFFER_BYTES: usize = 256 << 10;
const NO_HASH: &str = "this etcd database has no SHA-256 checksum; if it was copied from the \
     data directory of a stopped etcd, add --skip-hash-check";
const STORE_HAS_NO_HASH: &str = "this store file has no SHA-256 checksum; if it is from the data \
     directory of a stopped member, add --skip-hash-check";
/// The first bytes of a store file.
const STORE_MAGIC: [u8; 4] = *b"redb";

/// A summary of a backup file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackupSummary {
    /// The summary of the store.
    pub summary: Summary,
    /// The size of the file in bytes.
    pub bytes: u64,
}

/// A backup file, in Little Raft's or etcd's format, that has been fully read and verified.
#[derive(Debug)]
pub struct Backup {
    /// The summary of the file.
    pub content: BackupSummary,
    /// The cluster from which the backup was taken, if the file names it.
    pub cluster: Option<u64>,
    format: Format,
}

#[derive(Debug)]
enum Format {
    Native(File),
    Etcd(Box<etcd::Snapshot>),
    /// The store file of a stopped member.
    Store(PathBuf),
}

/// Writes a complete backup file of `cluster`.
///
/// # Errors
///
/// Returns an error if the store cannot be read or `out` cannot be written.
pub fn write(view: &mut StoreView, cluster: u64, out: &mut dyn Write) -> io::Result<()> {
    let mut out = HashingWriter { inner: out, hash: Sha256::new(), bytes: 0 };
    view.write_to(&mut out)?;
    let used = out.bytes + TRAILER_BYTES;
    out.write_all(&vec![0; (used.next_multiple_of(BLOCK_BYTES) - used) as usize])?;
    out.write_all(&CLUSTER_MAGIC)?;
    out.write_all(&cluster.to_le_bytes())?;
    let hash = out.hash.finalize();
    out.inner.write_all(&hash)
}

/// The arguments that specify a backup.
#[derive(Args, Clone, Debug)]
pub struct BackupArgs {
    /// Backup file, or a snapshot from etcd 3.4 to 3.7.
    pub file: PathBuf,
    /// Accept a file without a SHA-256 checksum, such as state/store.redb of a stopped member, or
    /// member/snap/db of a stopped etcd
    #[arg(long)]
    pub skip_hash_check: bool,
}

impl Backup {
    /// Opens a backup file and verifies all of its contents.
    ///
    /// # Errors
    ///
    /// Returns an error if the file is unreadable, truncated, corrupt or not a backup.
    pub fn open(args: &BackupArgs) -> io::Result<Self> {
        let mut file = File::open(&args.file)?;
        let bytes = file.metadata()?.len();
        if is_store(&file) {
            return Self::open_store_file(args, bytes);
        }
        let is_etcd_format = etcd::Snapshot::has_magic(&file)?;
        let has_hash = bytes % BLOCK_BYTES == HASH_BYTES;
        match has_hash {
            _ if args.skip_hash_check && is_etcd_format => {}
            true => check_hash(&mut file, bytes)?,
            false if is_etcd_format && bytes % BLOCK_BYTES == 0 => return Err(corrupt(NO_HASH)),
            false => return Err(corrupt("the file is not a backup, or is truncated")),
        }
        let cluster = if is_etcd_format { None } else { read_cluster(&file, bytes)? };
        let (summary, format) = if is_etcd_format {
            let hash_bytes = if has_hash { HASH_BYTES } else { 0 };
            let snapshot = etcd::Snapshot::open(file, bytes - hash_bytes)?;
            (snapshot.summary(), Format::Etcd(snapshot.into()))
        } else {
            file.rewind()?;
            let summary = summary(&mut BufReader::with_capacity(BUFFER_BYTES, &file))?;
            (summary, Format::Native(file))
        };
        let content = BackupSummary { summary, bytes };
        Ok(Self { content, cluster, format })
    }

    fn open_store_file(args: &BackupArgs, bytes: u64) -> io::Result<Self> {
        if !args.skip_hash_check {
            return Err(corrupt(STORE_HAS_NO_HASH));
        }
        let summary = read_snapshot(&open_store(&args.file)?, summary)?;
        Ok(Self {
            content: BackupSummary { summary, bytes },
            cluster: None,
            format: Format::Store(args.file.clone()),
        })
    }

    /// Returns whether this backup makes `old` unnecessary.
    pub fn supersedes(&self, old: &Self) -> bool {
        let is_other_cluster = self.cluster.zip(old.cluster).is_some_and(|(new, old)| new != old);
        !is_other_cluster && old.content.summary.revision <= self.content.summary.revision
    }

    /// Returns whether the backup is an etcd snapshot.
    pub fn is_etcd_format(&self) -> bool {
        matches!(self.format, Format::Etcd(_))
    }

    /// Replaces the contents of `store` with the backup. The change takes effect at the store's
    /// next commit.
    ///
    /// # Errors
    ///
    /// Returns an error if the file cannot be read or the store cannot be written.
    pub fn restore(self, store: &mut Store) -> io::Result<()> {
        match self.format {
            Format::Native(file) => store.restore(&mut reader(file, "restoring")?),
            Format::Store(path) => {
                read_snapshot(&open_store(&path)?, |snapshot| store.restore(snapshot))
            }
            Format::Etcd(snapshot) => {
                let bar = progress::count("restoring", self.content.summary.records);
                let records = bar.wrap_iter(snapshot.records()?);
                store.replace(snapshot.checkpoint().clone(), records)
            }
        }
    }

    /// Writes the backup as an etcd snapshot to `out`, which must be empty and also opened for
    /// reading.
    ///
    /// # Errors
    ///
    /// Returns an error if an I/O operation fails.
    pub fn write_for_etcd(self, out: &mut File) -> io::Result<()> {
        match self.format {
            Format::Native(file) => etcd::write(&mut reader(file, "converting")?, out),
            Format::Store(path) => {
                read_snapshot(&open_store(&path)?, |snapshot| etcd::write(snapshot, out))
            }
            Format::Etcd(_) => Err(io::Error::other("the backup is already an etcd snapshot")),
        }
    }
}

/// Reads the cluster ID of a native backup that has `bytes` bytes.
fn read_cluster(file: &File, bytes: u64) -> io::Result<Option<u64>> {
    let Some(offset) = bytes.checked_sub(TRAILER_BYTES + HASH_BYTES) else {
        return Ok(None);
    };
    let mut trailer = [[0; 8]; 2];
    file.read_exact_at(trailer.as_flattened_mut(), offset)?;
    let [magic, cluster] = trailer;
    Ok((magic == CLUSTER_MAGIC).then_some(u64::from_le_bytes(cluster)))
}

fn is_store(file: &File) -> bool {
    let mut magic = [0; STORE_MAGIC.len()];
    file.read_exact_at(&mut magic, 0).is_ok() && magic == STORE_MAGIC
}

fn open_store(path: &Path) -> io::Result<Store> {
    Ok(Store::open(path)?)
}

/// Rewinds a file and wraps it in a reader with a progress bar.
fn reader(mut file: File, message: &'static str) -> io::Result<impl Read> {
    file.rewind()?;
    let bar = progress::bytes(message, file.metadata()?.len());
    Ok(bar.wrap_read(BufReader::with_capacity(BUFFER_BYTES, file)))
}

/// Verifies the SHA-256 checksum at the end of a file.
fn check_hash(file: &mut File, bytes: u64) -> io::Result<()> {
    let read = progress::bytes("checking", bytes).wrap_read(file);
    let mut content = BufReader::with_capacity(BUFFER_BYTES, read).take(bytes - HASH_BYTES);
    let mut hash = IoWrapper(Sha256::new());
    io::copy(&mut content, &mut hash)?;
    let mut expected = Vec::new();
    content.into_inner().read_to_end(&mut expected)?;
    if hash.0.finalize()[..] == expected[..] {
        Ok(())
    } else {
        Err(corrupt("SHA-256 checksum mismatch"))
    }
}

fn corrupt(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

struct HashingWriter<'a> {
    inner: &'a mut dyn Write,
    hash: Sha256,
    bytes: u64,
}

impl Write for HashingWriter<'_> {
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

//! A store at a moment of an archive, in a temporary directory.

use std::io::{self, BufReader, BufWriter, Write};
use std::path::Path;
use std::{fs, thread};

use clap::Args;
use little_raft::raw::{RawStateMachine, Snapshot};
use little_raft_archive::args::MomentArgs;
use little_raft_archive::time::Utc;
use little_raft_archive::{Archive, ArchiveError, HistoryId, Moment, Past, WorkDir};
use little_raft_cli::progress;

use crate::data_dir::{self, store_file};
use crate::store::{Store, StoreError};

const BUFFER_BYTES: usize = 256 << 10;

/// The flags that choose a moment of the store's archive.
#[derive(Args, Clone, Debug)]
pub struct PastArgs {
    /// The moment by its time.
    #[command(flatten)]
    pub moment: MomentArgs,
    /// Revision of the archive, in place of --at: the last state in which it was current.
    #[arg(long, conflicts_with_all = ["at", "at_cluster_time"])]
    pub revision: Option<u64>,
}

/// The error that kept a moment from being replayed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PastError {
    /// The archive can't give the moment.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// There is no place for the store.
    #[error("can't make a temporary directory: {0}")]
    Directory(io::Error),
    /// The store can't be created.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// A store at a moment. Its file is removed when this is dropped.
pub(super) struct PastStore {
    pub past: Past<Store>,
    _dir: WorkDir,
}

impl PastArgs {
    pub(super) fn is_given(&self) -> bool {
        self.moment.has_time() || self.moment.from_history.is_some() || self.revision.is_some()
    }

    /// Replays the chosen moment, or the beginning of a restored history. The temporary directory is made in `parent`.
    pub(super) fn replay(
        &self,
        archive: &Archive,
        begin_of: Option<HistoryId>,
        parent: &Path,
    ) -> Result<PastStore, PastError> {
        let moment = match (begin_of, self.revision) {
            (Some(history), _) => Moment::BeginOf(history),
            (None, Some(revision)) => Moment::Revision(revision, Store::revision),
            (None, None) => self.moment.moment(),
        };
        let dir = WorkDir::temporary(parent).map_err(PastError::Directory)?;
        let _sign = progress::busy("replaying");
        let past = archive.replay(|| empty_store(&dir), moment)?;
        Ok(PastStore { past, _dir: dir })
    }
}

/// Creates the store for one attempt of a replay, and removes the files of the previous attempt.
pub(super) fn empty_store(dir: &WorkDir) -> io::Result<Store> {
    let attempt = dir.path().join("store");
    if attempt.exists() {
        fs::remove_dir_all(&attempt)?;
    }
    data_dir::make(&attempt)?;
    Store::open(&store_file(&attempt)).map_err(io::Error::other)
}

impl PastStore {
    pub fn revision(&self) -> u64 {
        self.past.machine().revision()
    }

    /// Says which moment this is.
    pub fn describe(&self) -> String {
        let (time, history) = (Utc(self.past.time), self.past.history);
        format!(
            "revision {} at {time}, of history {history}",
            self.revision()
        )
    }

    /// Replaces the content of another store by this one's. It takes effect with that store's next commit.
    pub fn copy_into(&self, store: &mut Store) -> io::Result<()> {
        let (mut view, (from, to)) = (self.past.machine().snapshot()?, io::pipe()?);
        thread::scope(|scope| {
            let writing = scope.spawn(move || {
                let mut to = BufWriter::with_capacity(BUFFER_BYTES, to);
                view.write_to(&mut to).and_then(|()| to.flush())
            });
            let restored = store.restore(&mut BufReader::with_capacity(BUFFER_BYTES, from));
            // A failure at one end of the pipe breaks the other. The first one says why.
            match writing.join().expect("a view doesn't panic") {
                Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error),
                _ => restored,
            }
        })
    }
}

//! Staging for changes that are too large for one log entry. Their pages are kept in a file until
//! the final entry applies them.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::files::directory::{STAGED, create, files_with_prefix};
use crate::files::pages::{PAGE_BYTES, Page, PagesError};

/// The size of a record in the file: page number, hash and content.
const RECORD_BYTES: usize = 4 + 8 + PAGE_BYTES;

/// The progress of a large change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The ID of the change, or 0 for a small change that stages nothing.
    pub change: u64,
    /// The number of pages staged so far.
    pub pages: u32,
}

/// The staged pages of one change.
#[derive(Clone)]
pub struct StagedPages {
    /// The ID of the change that the pages belong to, and the number of staged pages.
    pub progress: Progress,
    directory: PathBuf,
    file: Option<Arc<File>>,
}

impl StagedPages {
    /// Resumes staging at `progress` after a restart. Pages that were staged after that point are
    /// replayed from the log.
    ///
    /// # Errors
    /// Returns an error if the file cannot be opened.
    pub fn open(directory: &Path, progress: Progress) -> io::Result<Self> {
        let mut staged = Self {
            progress,
            directory: directory.to_owned(),
            file: None,
        };
        if progress.change != 0 {
            let file = File::options().read(true).write(true).open(staged.path())?;
            staged.file = Some(Arc::new(file));
        }
        Ok(staged)
    }

    fn path(&self) -> PathBuf {
        self.directory
            .join(format!("{STAGED}{:016x}", self.progress.change))
    }

    /// Appends pages at the position `progress`. Staging the first pages of a change discards any
    /// other staged change.
    ///
    /// # Errors
    /// Returns an error if the pages cannot be written.
    pub fn add(&mut self, progress: Progress, pages: &[Page]) -> io::Result<()> {
        if progress.pages == 0 {
            self.progress = progress;
            // Do not truncate the file, because it may have been received in a snapshot and already
            // contain the same pages.
            self.file = Some(Arc::new(create(&self.path())?));
        }
        // Ignore late parts of a change that has been superseded.
        if let Some(file) = self.file.as_ref().filter(|_| self.progress == progress) {
            let records: Vec<u8> = pages.iter().flat_map(record).collect();
            file.write_all_at(&records, u64::from(progress.pages) * RECORD_BYTES as u64)?;
            self.progress.pages += pages.len() as u32;
        }
        Ok(())
    }

    /// Discards the pages. The file is kept until the next sync, because a restart may need it.
    pub fn clear(&mut self) {
        self.progress = Progress::default();
        self.file = None;
    }

    /// Iterates over the staged pages.
    pub fn pages(&self) -> impl Iterator<Item = Result<Page, PagesError>> + '_ {
        self.file.iter().flat_map(|file| {
            (0..u64::from(self.progress.pages)).map(move |index| {
                let mut record = vec![0; RECORD_BYTES];
                file.read_exact_at(&mut record, index * RECORD_BYTES as u64)?;
                page(&record)
            })
        })
    }

    /// Returns the files of earlier changes.
    ///
    /// # Errors
    /// Returns an error if the directory cannot be read.
    pub fn earlier_files(&self) -> io::Result<Vec<PathBuf>> {
        let mut paths = files_with_prefix(&self.directory, STAGED)?;
        paths.retain(|path| *path != self.path());
        Ok(paths)
    }

    /// Writes all pages for [`receive`](Self::receive).
    ///
    /// # Errors
    /// Returns an error if reading a page or writing to `out` fails.
    pub fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        for page in self.pages() {
            out.write_all(&record(&page.map_err(io::Error::other)?))?;
        }
        Ok(())
    }

    /// Stores the pages that another replica had staged, so that [`open`](Self::open) finds them.
    ///
    /// # Errors
    /// Returns an error if reading from `from` or writing the file fails.
    pub fn receive(directory: &Path, progress: Progress, from: &mut dyn Read) -> io::Result<()> {
        let mut staged = Self::open(directory, Progress::default())?;
        let mut next = Progress {
            pages: 0,
            ..progress
        };
        let mut bytes = [0; RECORD_BYTES];
        while next != progress {
            from.read_exact(&mut bytes)?;
            staged.add(next, &[page(&bytes).map_err(io::Error::other)?])?;
            next.pages += 1;
        }
        Ok(())
    }
}

fn record(page: &Page) -> Vec<u8> {
    let number = page.number.to_le_bytes();
    let hash = page.hash().to_le_bytes();
    [&number[..], &hash, &page.content].concat()
}

/// Decodes a record and verifies its hash. Without this check, corruption in the staging file could
/// give a command a different outcome on this replica than on the other replicas.
fn page(record: &[u8]) -> Result<Page, PagesError> {
    let (number, rest) = record.split_at(4);
    let (hash, content) = rest.split_at(8);
    let number = u32::from_le_bytes(number.try_into().expect("slice should have four bytes"));
    let page = Page::new(number, content.to_vec());
    if page.hash().to_le_bytes() == hash {
        Ok(page)
    } else {
        Err(PagesError::corrupt("staged pages are corrupt"))
    }
}

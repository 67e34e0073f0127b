//! The first pages of a change that is too large for one entry of the log. They wait in a file until the change ends.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::files::directory::{STAGED, create, files_that_begin};
use crate::files::pages::{PAGE_BYTES, Page, PagesError};

/// A page in the file, behind its number and its hash.
const RECORD_BYTES: usize = 4 + 8 + PAGE_BYTES;

/// How far a large change has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The name of the change. Small ones have none, and nothing is staged for them.
    pub change: u64,
    /// The number of its pages that are here.
    pub pages: u32,
}

/// The staged pages of one change.
#[derive(Clone)]
pub struct Staged {
    /// The change to which the pages belong, and how many there are.
    pub progress: Progress,
    directory: PathBuf,
    file: Option<Arc<File>>,
}

impl Staged {
    /// Goes on where a replica stopped. What was added later comes again.
    ///
    /// # Errors
    /// If the file can't be opened.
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

    /// Adds pages of the change that has come so far. Those of another change are forgotten with its first ones.
    ///
    /// # Errors
    /// If they can't be written.
    pub fn add(&mut self, progress: Progress, pages: &[Page]) -> io::Result<()> {
        if progress.pages == 0 {
            self.progress = progress;
            // The file is not emptied: a snapshot may have brought it, and it has the same pages then.
            self.file = Some(Arc::new(create(&self.path())?));
        }
        // After a change that has begun anew, late parts can come.
        if let Some(file) = self.file.as_ref().filter(|_| self.progress == progress) {
            let records: Vec<u8> = pages.iter().flat_map(record).collect();
            file.write_all_at(&records, u64::from(progress.pages) * RECORD_BYTES as u64)?;
            self.progress.pages += pages.len() as u32;
        }
        Ok(())
    }

    /// Forgets the pages. The file stays until the next flush: after a restart it may be needed again.
    pub fn clear(&mut self) {
        self.progress = Progress::default();
        self.file = None;
    }

    /// Returns the pages.
    pub fn pages(&self) -> impl Iterator<Item = Result<Page, PagesError>> + '_ {
        self.file.iter().flat_map(|file| {
            (0..u64::from(self.progress.pages)).map(move |at| {
                let mut record = vec![0; RECORD_BYTES];
                file.read_exact_at(&mut record, at * RECORD_BYTES as u64)?;
                page(&record)
            })
        })
    }

    /// Returns the files of earlier changes.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn earlier_files(&self) -> io::Result<Vec<PathBuf>> {
        let mut paths = files_that_begin(&self.directory, STAGED)?;
        paths.retain(|path| *path != self.path());
        Ok(paths)
    }

    /// Writes all pages, for [`receive`](Self::receive).
    ///
    /// # Errors
    /// Those of both sides.
    pub fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        for page in self.pages() {
            out.write_all(&record(&page.map_err(io::Error::other)?))?;
        }
        Ok(())
    }

    /// Stores the pages that another replica had staged. [`open`](Self::open) finds them.
    ///
    /// # Errors
    /// Those of both sides.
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
    let (number, hash) = (page.number.to_le_bytes(), page.hash().to_le_bytes());
    [&number[..], &hash, &page.content].concat()
}

/// Without the hash, damage to this file could change the outcome of a command on this replica alone.
fn page(record: &[u8]) -> Result<Page, PagesError> {
    let (number, rest) = record.split_at(4);
    let (hash, content) = rest.split_at(8);
    let number = u32::from_le_bytes(number.try_into().expect("four bytes"));
    let page = Page::new(number, content.to_vec());
    match page.hash().to_le_bytes() == hash {
        true => Ok(page),
        false => Err(PagesError::damaged("the staged pages are damaged")),
    }
}

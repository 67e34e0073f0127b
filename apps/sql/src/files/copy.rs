//! Copies a database while clients keep writing to it.
//!
//! The whole file is copied first. The pages that changed during that copy are then copied again in
//! rounds, until only a few changed pages remain. The leader prepares such a copy before it
//! proposes a fork, so that applying the fork blocks its state machine only for the time needed to
//! copy the last few pages.

use std::mem;
use std::path::Path;
use std::sync::Arc;

use crate::files::new_file::NewFile;
use crate::files::open::{ChangedPages, OpenFile};
use crate::files::pages::PagesError;
use crate::files::view::View;

/// A copy is considered ready when no more than this number of changed pages remain. Copying these
/// pages takes a few milliseconds.
const REMAINING_PAGES_MAX: usize = 256;
/// The maximum number of catch-up rounds for a database that changes quickly.
const ROUNDS_MAX: usize = 10;

/// A copy that lacks only the latest changes.
pub struct RunningCopy {
    source: Arc<OpenFile>,
    changed: Arc<ChangedPages>,
    file: NewFile,
}

impl RunningCopy {
    /// Copies a database to a new file in the replica's directory.
    ///
    /// # Errors
    /// Returns an error if an I/O or SQLite operation fails.
    pub fn new(source: Arc<OpenFile>, directory: &Path) -> Result<Self, PagesError> {
        let mut copy = Self {
            changed: source.watch_changes()?,
            file: NewFile::create(directory)?,
            source,
        };
        copy.file.copy_from(&copy.source.main_file)?;
        for _ in 0..ROUNDS_MAX {
            if copy.changed.lock().len() <= REMAINING_PAGES_MAX {
                break;
            }
            copy.catch_up()?;
        }
        Ok(copy)
    }

    /// Copies the remaining pages, and returns a file that matches the database's current state.
    /// The database must not be changed during this call.
    ///
    /// # Errors
    /// Returns an error if an I/O or SQLite operation fails.
    pub fn finish(mut self) -> Result<NewFile, PagesError> {
        self.catch_up()?;
        Ok(self.file)
    }

    fn catch_up(&mut self) -> Result<(), PagesError> {
        // A change between these two steps is copied in the next round.
        let changed = mem::take(&mut *self.changed.lock());
        let view = View::open(Arc::clone(&self.source))?;
        for number in changed.range(..=view.count) {
            self.file.write(&view.page(*number)?)?;
        }
        self.file.stamp = view.stamp;
        self.file.count = view.count;
        Ok(())
    }
}

//! Verifies an open file against its checksum.

use std::sync::Arc;
use std::time::Instant;

use crate::failure::Failure;
use crate::files::open::OpenFile;
use crate::files::pages::PagesError;
use crate::files::view::View;

impl OpenFile {
    /// Verifies all pages against the database checksum, without blocking changes.
    ///
    /// # Errors
    /// Returns an error if the file is corrupt, or a SQLite operation fails.
    pub fn verify(self: &Arc<Self>) -> Result<Instant, PagesError> {
        let view = View::open(Arc::clone(self))?;
        let mut found = Vec::new();
        for page in view.pages() {
            let page = page?;
            found.resize(page.number as usize - 1, 0);
            found.push(page.hash());
        }
        let mut hashes = self.stored.hashes.lock();
        if hashes.is_empty() {
            *hashes = found;
        } else {
            // Keep the hashes that were recorded when changes were applied, because they may be
            // newer than the view.
            for (hash, found) in hashes.iter_mut().zip(found) {
                if *hash == 0 {
                    *hash = found;
                }
            }
        }
        Ok(Instant::now())
    }
}

impl Failure {
    /// Verifies the file if this failure suggests corruption, and returns the verification error if
    /// verification fails. `SQLITE_CORRUPT` alone does not prove that this replica's file is
    /// corrupt, because the file may already have been malformed when it was uploaded.
    pub fn confirm_corruption(self, file: &Arc<OpenFile>) -> Self {
        match self.is_corrupt().then(|| file.verify()) {
            Some(Err(corruption)) if corruption.is_corruption() => corruption.into(),
            _ => self,
        }
    }
}

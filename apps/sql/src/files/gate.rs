//! Prevents the databases of a dropped state machine from accessing the files of the state machine
//! that replaces it.
//!
//! A repair drops the state machine and opens a new state machine at the same paths, while requests
//! may still hold references to the old databases. Every operation that opens, creates or removes a
//! database file therefore holds a [`Permit`], and the directory is reopened only after all permits
//! have been dropped.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use crate::files::pages::PagesError;

/// Grants permits to access the database files, until the gate is closed.
#[derive(Default)]
pub struct Gate {
    permits: Mutex<Arc<()>>,
    is_closed: AtomicBool,
}

/// A permit to access the database files. The directory is not reopened while a permit exists.
pub struct Permit {
    _count: Arc<()>,
}

impl Gate {
    /// Returns a permit.
    ///
    /// # Errors
    /// Returns an error if the gate is closed.
    pub fn enter(&self) -> Result<Permit, PagesError> {
        // The lock keeps `is_in_use` from running between the check and the clone.
        let permits = self.permits.lock();
        self.check()?;
        let _count = Arc::clone(&permits);
        Ok(Permit { _count })
    }

    /// Checks that the gate is open.
    ///
    /// # Errors
    /// Returns an error if it is closed.
    pub fn check(&self) -> Result<(), PagesError> {
        if self.is_closed.load(Ordering::SeqCst) {
            Err(PagesError::Closed)
        } else {
            Ok(())
        }
    }

    /// Stops issuing permits, permanently.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
    }

    /// Returns whether any permit exists.
    pub fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.permits.lock()) > 1
    }
}

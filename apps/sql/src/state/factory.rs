//! Opens the state machine at startup, and again after each repair.

use std::io;
use std::path::Path;
use std::sync::Arc;

use tokio::sync::watch;

use crate::state::machine::{LocalState, Machine, Shared};

/// Opens state machines, and connects each one to the service.
#[derive(Default)]
pub struct Factory {
    /// The state that all state machines share.
    pub local: Arc<LocalState>,
    /// The state of the most recently opened state machine.
    pub current: watch::Sender<Option<Arc<Shared>>>,
}

impl Factory {
    /// Closes the files of the previous state machine, and opens the state in `directory`.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] if the catalog is corrupt or lost, and other kinds for I/O
    /// errors.
    pub fn open(&self, directory: &Path) -> io::Result<Machine> {
        let previous = self.current.borrow().clone();
        if let Some(previous) = previous {
            previous.databases.close();
        }
        let mut machine = Machine::open(directory).map_err(|error| {
            if error.is_corruption() {
                io::Error::new(io::ErrorKind::InvalidData, error)
            } else {
                io::Error::other(error)
            }
        })?;
        machine.local = Arc::clone(&self.local);
        machine.shared.databases.start_maintenance()?;
        self.current.send_replace(Some(Arc::clone(&machine.shared)));
        Ok(machine)
    }
}

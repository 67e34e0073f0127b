//! The initial members of the groups that have not started, so that a creation outlives a crash.
//!
//! Nothing could otherwise distinguish such a group from one whose majority has lost its disks. All
//! are in one file, so that concurrent calls share its fsyncs.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::directory::{Directory, Members};
use crate::error::Error;

pub(crate) struct Creations {
    directory: Directory,
    current: Mutex<State>,
    /// The revision in the file. It is locked during a write.
    stored: Mutex<u64>,
}

#[derive(Clone)]
struct State {
    members: BTreeMap<u64, Members>,
    revision: u64,
}

impl Creations {
    pub(crate) fn load(directory: Directory) -> Result<Self, Error> {
        let current = Mutex::new(State { members: directory.creations()?, revision: 0 });
        Ok(Self { directory, current, stored: Mutex::new(0) })
    }

    pub(crate) fn groups(&self) -> Vec<u64> {
        self.current.lock().members.keys().copied().collect()
    }

    pub(crate) fn get(&self, group: u64) -> Option<Members> {
        self.current.lock().members.get(&group).cloned()
    }

    /// Records a creation durably, or not at all.
    pub(crate) fn begin(&self, group: u64, members: &Members) -> Result<(), Error> {
        let mut current = self.current.lock();
        if current.members.insert(group, members.clone()).as_ref() != Some(members) {
            current.revision += 1;
        }
        drop(current);
        self.store().inspect_err(|_| self.end(group))
    }

    /// Forgets a creation. Until the next [`store`](Self::store), a crash repeats it.
    pub(crate) fn end(&self, group: u64) {
        let mut current = self.current.lock();
        if current.members.remove(&group).is_some() {
            current.revision += 1;
        }
    }

    /// Makes the earlier changes durable.
    pub(crate) fn store(&self) -> Result<(), Error> {
        let needed = self.current.lock().revision;
        let mut stored = self.stored.lock();
        if *stored < needed {
            let State { members, revision } = self.current.lock().clone();
            self.directory.store_creations(&members)?;
            *stored = revision;
        }
        Ok(())
    }
}

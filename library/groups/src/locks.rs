//! A lock for each group.

use std::collections::BTreeSet;

use parking_lot::{Condvar, Mutex};

#[derive(Default)]
pub(crate) struct Locks {
    held: Mutex<BTreeSet<u64>>,
    released: Condvar,
}

pub(crate) struct Guard<'a>(&'a Locks, u64);

impl Locks {
    pub(crate) fn lock(&self, group: u64) -> Guard<'_> {
        let mut held = self.held.lock();
        self.released.wait_while(&mut held, |held| held.contains(&group));
        held.insert(group);
        Guard(self, group)
    }
}

impl Drop for Guard<'_> {
    fn drop(&mut self) {
        self.0.held.lock().remove(&self.1);
        self.0.released.notify_all();
    }
}

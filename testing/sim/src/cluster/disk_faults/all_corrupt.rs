//! All members find corruption at once, as they would after an upgrade with a bug. None of them may
//! change any file, so that the cluster continues once the cause is gone.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::path::PathBuf;

use littleraft::raw::RawStateMachine;

use crate::clock::SECOND;
use crate::cluster::disk::{MANIFEST, SimDisk};
use crate::cluster::world::World;
use crate::report::Violation;

impl<M: RawStateMachine<Response: Debug>> World<'_, M> {
    pub(super) fn corrupt_all_members(&mut self) -> Result<(), Violation> {
        self.log_event("all members lose their manifest".into());
        let mut saved = Vec::new();
        for id in Vec::from_iter(self.hosts.keys().copied()) {
            self.stop_host(id);
            let (disk, volume) = (self.hosts[&id].disk.clone(), self.volume(id).clone());
            saved.push((id, volume, disk.detach(&[MANIFEST]), finished_files(&disk)));
            self.volume(id).is_corrupt = true;
            self.down(id);
        }
        self.pass(4 * SECOND)?;
        for (id, volume, manifest, contents) in saved {
            let is_kept = finished_files(&self.hosts[&id].disk) == contents;
            self.ensure(is_kept, "corruption erases nothing", || {
                format!("{id} changed its files, although no member is intact")
            })?;
            self.stop_host(id);
            self.hosts[&id].disk.attach(&manifest);
            *self.volume(id) = volume;
            self.down(id);
        }
        self.reach("all members corrupt, and nothing erased");
        self.await_voters(self.hosts.len())
    }
}

/// Returns the contents of all files except unfinished snapshots, which any start may delete.
fn finished_files(disk: &SimDisk) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = disk.contents();
    files.retain(|path, _| path.extension().is_none_or(|extension| extension != "tmp"));
    files
}

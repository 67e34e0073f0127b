//! All members find corruption at once, as they would after an upgrade with a bug. None of them may
//! change any file, so that the cluster continues once the cause is gone.

use std::collections::BTreeMap;
use std::path::PathBuf;

use littleraft_testing::internal::disk::{MANIFEST, SimDisk};

use super::layout::await_voters;
use super::volume::stop_host;
use crate::clock::SECOND;
use crate::driver::run_for;
use crate::host::group::{HOST_DIR, complete_log};
use crate::report::Violation;
use crate::state_machine::Simulated;
use crate::world::World;

pub(super) fn corrupt_all_members(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    // The restart would reveal a corruption from the bootstrap, which may cost the quorum.
    if world.host_ids().into_iter().any(|id| world.volume(id).is_corrupt) {
        return Ok(());
    }
    world.log_event("all members lose their manifest".into());
    let mut saved = Vec::new();
    for id in world.host_ids() {
        stop_host(world, id);
        let disk = world.hosts[&id].disk.clone();
        // A start would delete the journal of a log that has no manifest.
        complete_log(&disk);
        let volume = world.volume(id).clone();
        saved.push((id, volume, disk.detach(&[MANIFEST]), finished_files(&disk)));
        world.volume(id).is_corrupt = true;
        world.restart_later(id);
    }
    run_for(world, 4 * SECOND)?;
    for (id, volume, manifest, contents) in saved {
        let is_unchanged = finished_files(&world.hosts[&id].disk) == contents;
        world.ensure(is_unchanged, "corruption erases nothing", || {
            format!("{id} changed its files, although no member is intact")
        })?;
        stop_host(world, id);
        world.hosts[&id].disk.attach(&manifest);
        *world.volume(id) = volume;
        world.restart_later(id);
    }
    world.reach("all members corrupt, and nothing erased");
    await_voters(world, world.hosts.len())
}

/// Returns the contents of all files except the journal and unfinished snapshots, which any start
/// may delete.
fn finished_files(disk: &SimDisk) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = disk.contents();
    files.retain(|path, _| path.extension().is_none_or(|extension| extension != "tmp"));
    files.retain(|path, _| !path.starts_with(HOST_DIR));
    files
}

//! The owner of a data directory that an operator modifies as root.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown, symlink};
use std::path::Path;

use littleraft_admin::offline::preserve_owner;
use littleraft_test_support::skipped;
use tempfile::TempDir;

const ROOT: u32 = 0;
const SERVICE: u32 = 4242;

fn owner(path: &Path) -> u32 {
    path.metadata().unwrap().uid()
}

/// The service's user could otherwise take over any file by linking to it.
#[test]
fn service_gets_new_files_but_not_the_targets_of_links() {
    let volume = TempDir::new().unwrap();
    let [data, system] = ["data", "system"].map(|name| volume.path().join(name));
    fs::create_dir(&data).unwrap();
    fs::create_dir(&system).unwrap();
    if owner(&system) != ROOT || chown(&data, Some(SERVICE), None).is_err() {
        return skipped("changing an owner requires root");
    }
    let secrets = ["in-directory", "symbolic", "hard"].map(|name| system.join(name));
    secrets.iter().for_each(|path| fs::write(path, "").unwrap());
    symlink(&system, data.join("directory")).unwrap();
    symlink(&secrets[1], data.join("symbolic")).unwrap();
    fs::hard_link(&secrets[2], data.join("hard")).unwrap();

    let created = [data.join("file"), volume.path().join("data.member")];
    preserve_owner(&data, || created.iter().try_for_each(|path| fs::write(path, ""))).unwrap();
    assert_eq!(created.map(|path| owner(&path)), [SERVICE; 2]);
    assert_eq!(secrets.map(|path| owner(&path)), [ROOT; 3]);
    assert_eq!(owner(&system), ROOT);
}

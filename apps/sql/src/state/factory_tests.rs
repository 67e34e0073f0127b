//! Tests reopening the state machine while requests still hold references to the previous state
//! machine.

use std::sync::Arc;
use std::{fs, thread};

use crate::files::pages::PagesError;
use crate::files::view::View;
use crate::state::catalog::DEFAULT;
use crate::state::factory::Factory;

#[test]
fn io_errors_are_not_reported_as_corruption() {
    let dir = tempfile::tempdir().unwrap();
    let open = || {
        Factory::default()
            .open(dir.path())
            .map(drop)
            .unwrap_err()
            .kind()
    };
    let catalog = dir.path().join("catalog");
    fs::write(&catalog, "not what was written").unwrap();
    assert_eq!(open(), std::io::ErrorKind::InvalidData);
    fs::remove_file(&catalog).unwrap();
    fs::create_dir(&catalog).unwrap();
    assert_eq!(open(), std::io::ErrorKind::Other);
}

#[test]
fn old_files_are_closed_before_the_directory_is_reopened() {
    let dir = tempfile::tempdir().unwrap();
    let factory = Factory::default();
    let machine = factory.open(dir.path()).unwrap();
    let database = machine.shared.databases.get_or_add(0, DEFAULT);
    let file = database.open().unwrap();
    let open_file = Arc::downgrade(&file);
    let view = View::open(file).unwrap();
    drop(machine);
    assert!(matches!(database.open(), Err(PagesError::Closed)));
    assert!(matches!(view.page(1), Err(PagesError::Closed)));

    thread::scope(|scope| {
        scope.spawn(move || drop(view));
        let _reopened = factory.open(dir.path()).unwrap();
        assert_eq!(open_file.strong_count(), 0);
    });
}

#[test]
fn obsolete_database_of_a_dropped_state_machine_removes_no_file() {
    let dir = tempfile::tempdir().unwrap();
    let factory = Factory::default();
    let machine = factory.open(dir.path()).unwrap();
    let old = machine.shared.databases.get_or_add(0, DEFAULT);
    machine.shared.databases.remove(|_| true);
    drop(machine);

    let machine = factory.open(dir.path()).unwrap();
    let new = machine.shared.databases.get_or_add(0, DEFAULT);
    let file = new.open().unwrap();
    assert_eq!(old.stored().path, file.stored.path);
    drop(old);
    assert!(file.stored.path.exists());
}

//! Tests of the identity file.

use std::io;
use std::path::Path;
use std::sync::Arc;

use littleraft_core::{Identity, ReplicaId, Write};

use super::disk::TestDisk;
use super::harness::*;
use crate::{Error, Wal};

/// The identity of a directory that has no cluster yet.
fn unjoined() -> Identity {
    Identity { cluster: 0, replica: ReplicaId(9), ..identity() }
}

fn writes() -> [Write; 1] {
    [write_with_base(0, 0)]
}

/// Returns a log that has stored its first membership, but not its cluster id.
fn joining() -> (Arc<TestDisk>, Wal) {
    let disk = Arc::new(TestDisk::default());
    let (mut wal, _) = Wal::open(disk.clone(), DIR.as_ref(), small(), &unjoined()).expect("opens");
    wal.append(&writes().each_ref()).expect("appends");
    disk.take_ops();
    (disk, wal)
}

/// Checks that the log is intact after any kind of crash, and has one of the `allowed` identities.
fn check_crashes(disk: &TestDisk, allowed: &[Identity], at: &str) {
    let torn = (0..12).map(|seed| disk.after_tear(seed));
    for image in torn.chain([disk.after_power_cut(), disk.after_kill()]) {
        let (_wal, recovered) = open(&image).unwrap_or_else(|error| panic!("{at}: {error}"));
        assert!(allowed.contains(&recovered.identity), "{at}: {recovered:?}");
        assert_eq!(recovered.restored, model(&writes()), "{at}");
        let durable = Wal::identity(&*image.after_power_cut(), DIR.as_ref()).expect("reads");
        assert_eq!(durable, Some(recovered.identity), "{at}");
    }
}

#[test]
fn existing_directory_keeps_its_identity() {
    let disk = Arc::new(TestDisk::default());
    open(&disk).expect("opens");
    let other = Identity { directory_id: 3, ..unjoined() };
    let (_wal, recovered) = Wal::open(disk, DIR.as_ref(), small(), &other).expect("opens");
    assert_eq!(recovered.identity, identity());
}

#[test]
fn set_identity_is_atomic_under_a_crash_at_any_point() {
    let (disk, mut wal) = joining();
    let before = disk.written();
    wal.set_identity(&identity(), &[]).expect("stores");
    let steps = disk.take_ops().len();
    let bytes = disk.written() - before;
    assert!(steps >= 4 && bytes > 24, "{steps} steps, {bytes} bytes");
    check_crashes(&disk, &[identity()], "after completion");
    for at in 0..steps {
        let (disk, mut wal) = joining();
        disk.fail_op(at, io::ErrorKind::Other);
        wal.set_identity(&identity(), &[]).expect_err("step should fail");
        check_crashes(&disk, &[unjoined(), identity()], &format!("step {at}"));
    }
    for at in 0..bytes {
        let (disk, mut wal) = joining();
        disk.cut_power_after(at);
        wal.set_identity(&identity(), &[]).expect_err("power is lost");
        check_crashes(&disk, &[unjoined(), identity()], &format!("byte {at}"));
    }
}

/// A replica would otherwise treat the directory as having no log, and could refuse to start
/// instead of repairing it.
#[test]
fn log_without_an_identity_file_is_corrupt() {
    let disk = Arc::new(TestDisk::default());
    let dir = Path::new(DIR);
    assert!(matches!(Wal::identity(&*disk, dir), Ok(None)));
    open(&disk).expect("opens");
    crate::Disk::remove(&*disk, &dir.join("identity")).expect("removes");
    for result in [Wal::identity(&*disk, dir).map(drop), open(&disk).map(drop)] {
        assert!(matches!(result, Err(Error::Corrupt(_))), "{result:?}");
    }
}

/// Corruption would start a repair, which moves the data aside.
#[test]
fn older_format_is_not_corruption() {
    let disk = Arc::new(TestDisk::default());
    let path = Path::new(DIR).join("identity");
    open(&disk).expect("opens");
    let version_8 = [&b"LRIDENT\n\x08\0\0\0"[..], &[7; 29]].concat();
    disk.set_bytes(&path, version_8);
    disk.take_ops();
    let error = open(&disk).map(drop).expect_err("format should be rejected");
    assert!(matches!(error, Error::FormatMismatch { found: 8, .. }), "{error}");
    assert_eq!(disk.take_ops(), []);
}

#[test]
fn rejected_identity_is_not_stored_by_a_later_append() {
    let (disk, mut wal) = joining();
    disk.set_capacity(Some(disk.used()));
    wal.set_identity(&identity(), &[&write(1, 100, 1)]).expect_err("disk should be full");
    wal.append(&writes().each_ref()).expect("appends");
    disk.set_capacity(None);
    check_crashes(&disk, &[unjoined()], "after the append");
}

#[test]
fn startup_makes_the_identity_file_durable() {
    let joined = Identity { cluster: 0xc2, ..identity() };
    for failing in 0.. {
        let disk = Arc::new(TestDisk::default());
        let (mut wal, _) = open(&disk).unwrap();
        disk.fail_op(failing, std::io::ErrorKind::Other);
        if wal.set_identity(&joined, &[]).is_ok() {
            break;
        }
        drop(wal);
        let found = open(&disk).unwrap().1.identity;
        let stored = crate::Wal::identity(&*disk.after_power_cut(), DIR.as_ref()).unwrap();
        assert_eq!(stored, Some(found), "{failing}");
    }
}

//! The contract of `Disk`, which the real file system and its substitutes must all meet, because
//! most other tests run only on a substitute.

use std::io::{self, ErrorKind};
use std::path::Path;

use littleraft::disk::{Disk, MemoryDisk, RealDisk};
use littleraft_test_support::skipped;
use littleraft_testing::internal::disk::SimDisk;
use tempfile::TempDir;

/// A test that receives a disk and an empty directory on it.
type Check = fn(&dyn Disk, &Path) -> io::Result<()>;

fn on_each_disk(check: Check) {
    on_disks_with_directories(check);
    run("simulated", &SimDisk::default(), "/dir".as_ref(), check);
}

/// Omits the simulated disk, on which a directory is only a prefix of file names.
fn on_disks_with_directories(check: Check) {
    run("real", &RealDisk, &TempDir::new().unwrap().path().join("dir"), check);
    run("memory", &MemoryDisk::new(), "/dir".as_ref(), check);
}

fn run(name: &str, disk: &dyn Disk, dir: &Path, check: Check) {
    println!("checking the {name} disk");
    disk.create_dir(dir).unwrap();
    check(disk, dir).unwrap();
}

fn error_kind<T>(result: io::Result<T>) -> Option<ErrorKind> {
    result.err().map(|error| error.kind())
}

#[test]
fn create_empties_an_existing_file() {
    on_each_disk(|disk, dir| {
        let path = dir.join("file");
        disk.replace_file(&path, b"earlier")?;
        assert_eq!(disk.open(&path)?.length()?, 7);
        disk.create(&path)?.write_at(b"new", 0)?;
        assert_eq!(disk.read_file(&path, 100)?, b"new");
        Ok(())
    });
}

#[test]
fn writes_overwrite_and_extend_a_file() {
    on_each_disk(|disk, dir| {
        let path = dir.join("file");
        disk.replace_file(&path, b"data")?;
        let file = disk.open(&path)?;
        for (bytes, offset) in [("A", 1), ("xy", 3), ("z", 6)] {
            file.write_at(bytes.as_bytes(), offset)?;
        }
        assert_eq!(disk.read_file(&path, 100)?, b"dAtxy\0z");
        Ok(())
    });
}

#[test]
fn reads_end_at_the_limit_or_at_the_end_of_the_file() {
    on_each_disk(|disk, dir| {
        let path = dir.join("file");
        disk.replace_file(&path, b"data")?;
        assert_eq!(disk.read_file(&path, 3)?, b"dat");
        let file = disk.open(&path)?;
        for (offset, count, expected) in [(0, 4, b"data?"), (1, 3, b"ata??"), (9, 0, b"?????")] {
            let mut buffer = [b'?'; 5];
            assert_eq!(file.read_at(&mut buffer, offset)?, count);
            assert_eq!(&buffer, expected);
        }
        Ok(())
    });
}

#[test]
fn reserve_extends_a_file_with_zeros() {
    on_each_disk(|disk, dir| {
        let path = dir.join("file");
        disk.replace_file(&path, b"data")?;
        match disk.open(&path)?.reserve(6) {
            Err(error) if error.kind() == ErrorKind::Unsupported => {
                skipped("the file system cannot preallocate");
            }
            reserved => {
                reserved?;
                assert_eq!(disk.read_file(&path, 100)?, b"data\0\0");
            }
        }
        Ok(())
    });
}

#[test]
fn missing_file_is_not_found() {
    on_each_disk(|disk, dir| {
        let path = dir.join("missing");
        let errors = [
            error_kind(disk.open(&path)),
            error_kind(disk.read_file(&path, 1)),
            error_kind(disk.rename(&path, &dir.join("other"))),
            error_kind(disk.remove(&path)),
        ];
        assert_eq!(errors, [Some(ErrorKind::NotFound); 4]);
        assert_eq!(disk.device(&path)?, None);
        disk.remove_dir(&path)
    });
}

#[test]
fn handle_follows_its_file_through_a_rename() {
    on_each_disk(|disk, dir| {
        let [old, new] = ["old", "new"].map(|name| dir.join(name));
        disk.replace_file(&old, b"moved")?;
        disk.replace_file(&new, b"replaced")?;
        let moved = disk.open(&old)?;
        assert!(!moved.is_at(&new)?);
        disk.rename(&old, &new)?;
        assert!(moved.is_at(&new)? && !moved.is_at(&old)?);
        assert_eq!(disk.list(dir)?, ["new"]);
        assert_eq!(moved.length()?, 5);
        Ok(())
    });
}

/// Wine and some file systems on Windows cannot replace an open file, and defer its removal.
#[cfg(unix)]
#[test]
fn handle_keeps_a_file_that_is_replaced_or_removed() {
    on_each_disk(|disk, dir| {
        let path = dir.join("file");
        disk.replace_file(&path, b"earlier")?;
        let replaced = disk.open(&path)?;
        disk.replace_file(&path, b"new")?;
        assert!(!replaced.is_at(&path)?);
        let removed = disk.open(&path)?;
        disk.remove(&path)?;
        assert!(!removed.is_at(&path)?);
        assert_eq!([replaced.length()?, removed.length()?], [7, 3]);
        Ok(())
    });
}

#[test]
fn list_returns_the_sorted_names_of_files_and_directories() {
    on_each_disk(|disk, dir| {
        disk.create_dir(&dir.join("c/inner"))?;
        for name in ["d", "a", "c/inner/file", "e", "b"] {
            disk.create(&dir.join(name))?;
        }
        disk.create_dir(dir)?;
        assert_eq!(disk.list(dir)?, ["a", "b", "c", "d", "e"]);
        Ok(())
    });
}

#[test]
fn directory_is_renamed_and_removed_with_its_contents() {
    on_each_disk(|disk, dir| {
        disk.create_dir(&dir.join("old/inner"))?;
        disk.replace_file(&dir.join("old/inner/file"), b"data")?;
        disk.create(&dir.join("old.other"))?;
        disk.rename(&dir.join("old"), &dir.join("new"))?;
        assert_eq!(disk.list(dir)?, ["new", "old.other"]);
        let file = dir.join("new/inner/file");
        assert_eq!(disk.read_file(&file, 100)?, b"data");
        assert_eq!(disk.device(&file)?, Some(disk.device(dir)?.unwrap()));
        disk.remove_dir(&dir.join("new"))?;
        assert_eq!(disk.list(dir)?, ["old.other"]);
        Ok(())
    });
}

#[test]
fn lock_is_exclusive_until_it_is_dropped() {
    on_each_disk(|disk, dir| {
        let path = dir.join("lock");
        let lock = disk.lock(&path)?;
        assert_eq!(error_kind(disk.lock(&path)), Some(ErrorKind::WouldBlock));
        disk.lock(&dir.join("other"))?;
        drop(lock);
        disk.lock(&path).map(drop)
    });
}

#[test]
fn empty_directory_differs_from_a_missing_one() {
    on_disks_with_directories(|disk, dir| {
        assert!(disk.list(dir)?.is_empty() && disk.device(dir)?.is_some());
        disk.remove_dir(dir)?;
        assert_eq!(error_kind(disk.list(dir)), Some(ErrorKind::NotFound));
        assert_eq!(error_kind(disk.create(&dir.join("file"))), Some(ErrorKind::NotFound));
        Ok(())
    });
}

#[test]
fn file_is_not_used_as_a_directory() {
    on_disks_with_directories(|disk, dir| {
        let path = dir.join("file");
        disk.create(&path)?;
        assert!(disk.create_dir(&path).is_err() && disk.list(&path).is_err());
        assert!(disk.remove_dir(&path).is_err());
        assert!(disk.open(dir).is_err() && disk.remove(dir).is_err());
        assert_eq!(disk.device(&path.join("inner"))?, None);
        Ok(())
    });
}

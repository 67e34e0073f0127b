use std::io::{self, ErrorKind};
use std::path::Path;

use crate::fs::Dir;
use crate::{Disk, MemoryDisk, zeros};

fn path(text: &str) -> &Path {
    Path::new(text)
}

fn error_kind<T>(result: io::Result<T>) -> Option<ErrorKind> {
    result.err().map(|error| error.kind())
}

/// Returns a disk on which `dir/file` contains `data`.
fn disk_with_file() -> io::Result<MemoryDisk> {
    let disk = MemoryDisk::new();
    disk.create_dir(path("dir"))?;
    disk.replace_file(path("dir/file"), b"data")?;
    Ok(disk)
}

#[test]
fn equivalent_paths_name_the_same_file() -> io::Result<()> {
    let disk = disk_with_file()?;
    let absolute = std::path::absolute("dir/file")?;
    for name in [path("./dir//file"), path("dir/../dir/file"), &absolute] {
        assert_eq!(disk.read_file(name, 100)?, b"data");
    }
    assert_eq!(disk.list(path(""))?, ["dir"]);
    Ok(())
}

#[test]
fn writes_overwrite_and_extend_a_file() -> io::Result<()> {
    let disk = disk_with_file()?;
    let name = path("dir/file");
    let file = disk.open(name)?;
    file.write_at(b"\0", 1)?;
    file.write_at(b"xy", 3)?;
    file.write_at(b"z", 6)?;
    file.reserve(8)?;
    let mut buffer = [b'?'; 9];
    assert_eq!(file.read_at(&mut buffer, 0)?, 8);
    assert_eq!(&buffer, b"d\0txy\0z\0?");
    assert_eq!(file.read_at(&mut buffer, 20)?, 0);
    assert_eq!(disk.create(name)?.length()?, 0);
    Ok(())
}

#[test]
fn zeros_use_no_memory() -> io::Result<()> {
    let disk = disk_with_file()?;
    let name = path("dir/segment");
    let file = zeros::reserve(Dir::new(&disk, path("dir")), "segment", 4 << 20)?;
    file.write_at(&[0; 64 << 10], 1 << 20)?;
    assert_eq!(file.length()?, 4 << 20);
    let stored = disk.tree.lock().file(name)?;
    assert_eq!(stored.state.lock().data.capacity(), 0);
    Ok(())
}

#[test]
fn handle_outlives_the_name_of_its_file() -> io::Result<()> {
    let disk = disk_with_file()?;
    let name = path("dir/file");
    let file = disk.open(name)?;
    disk.replace_file(name, b"new")?;
    assert!(!file.is_at(name)?);
    disk.remove(name)?;
    assert_eq!(error_kind(disk.remove(name)), Some(ErrorKind::NotFound));
    assert_eq!(file.length()?, 4);
    Ok(())
}

#[test]
fn directory_is_renamed_and_removed_with_its_contents() -> io::Result<()> {
    let disk = disk_with_file()?;
    let file = disk.open(path("dir/file"))?;
    disk.create_dir(path("dir.other"))?;
    disk.rename(path("dir"), path("new"))?;
    assert_eq!(disk.list(path("."))?, ["dir.other", "new"]);
    assert!(file.is_at(path("new/file"))?);
    disk.remove_dir(path("new"))?;
    assert_eq!(disk.device(path("new/file")).unwrap(), None);
    assert_eq!(disk.device(path("dir.other")).unwrap(), Some(0));
    let created = disk.create(path("new/file"));
    assert_eq!(error_kind(created), Some(ErrorKind::NotFound));
    disk.remove_dir(path("new"))
}

#[test]
fn invalid_rename_is_rejected() -> io::Result<()> {
    let disk = disk_with_file()?;
    disk.create_dir(path("empty"))?;
    for (from, to, kind) in [
        ("missing", "new", ErrorKind::NotFound),
        ("dir", "missing/new", ErrorKind::NotFound),
        ("dir", "dir/inner", ErrorKind::InvalidInput),
        ("dir/file", "empty", ErrorKind::IsADirectory),
        ("empty", "dir/file", ErrorKind::NotADirectory),
        ("empty", "dir", ErrorKind::DirectoryNotEmpty),
    ] {
        let renamed = disk.rename(path(from), path(to));
        assert_eq!(error_kind(renamed), Some(kind), "{from} to {to}");
    }
    Ok(())
}

#[test]
fn lock_excludes_clones_until_it_is_dropped() -> io::Result<()> {
    let disk = disk_with_file()?;
    let name = path("dir/lock");
    let lock = disk.lock(name)?;
    let clone = disk.clone();
    assert_eq!(error_kind(clone.lock(name)), Some(ErrorKind::WouldBlock));
    drop(lock);
    clone.lock(name).map(drop)
}

//! The file operations that differ between operating systems.
//!
//! The standard library covers the rest. On macOS, it syncs with `F_FULLFSYNC`, which also flushes
//! the drive's cache. On Windows, it can delete and replace open files on NTFS.

#[cfg(unix)]
pub(crate) use self::unix::*;
#[cfg(windows)]
pub(crate) use self::windows::*;

/// The identity of a file, and the number of its names.
pub(crate) struct FileInfo {
    pub(crate) device: u64,
    pub(crate) inode: u64,
    pub(crate) links: u64,
}

impl FileInfo {
    /// Returns whether this open file is the file that was found at a path.
    pub(crate) fn is_same_file(&self, named: &Self) -> bool {
        // Wine reports no device for a file that was renamed while it was open.
        let is_same_device = self.device == named.device || cfg!(windows) && self.device == 0;
        is_same_device && self.inode == named.inode
    }
}

#[cfg(unix)]
mod unix {
    use std::fs::{self, DirBuilder, File, Metadata, OpenOptions};
    use std::io;
    use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
    use std::path::Path;

    use rustix::io::Errno;

    use super::FileInfo;

    /// The error codes for too many open files.
    pub(crate) const OUT_OF_FILES: &[i32] =
        &[Errno::MFILE.raw_os_error(), Errno::NFILE.raw_os_error()];
    /// The error codes for an operation that the file system lacks.
    pub(crate) const UNSUPPORTED: &[i32] =
        &[Errno::NOLCK.raw_os_error(), Errno::NOTSUP.raw_os_error()];

    /// Returns options with which a new file is accessible only to its owner.
    pub(crate) fn private_file() -> OpenOptions {
        OpenOptions::new().mode(0o600).clone()
    }

    pub(crate) fn create_private_dir(dir: &Path) -> io::Result<()> {
        DirBuilder::new().mode(0o700).create(dir)
    }

    pub(crate) fn sync_dir(dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()
    }

    pub(crate) fn read_at(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        file.read_at(buffer, offset)
    }

    pub(crate) fn write_at(file: &File, bytes: &[u8], offset: u64) -> io::Result<usize> {
        file.write_at(bytes, offset)
    }

    pub(crate) fn file_info(file: &File) -> io::Result<FileInfo> {
        file.metadata().map(info)
    }

    pub(crate) fn path_info(path: &Path) -> io::Result<FileInfo> {
        fs::metadata(path).map(info)
    }

    fn info(metadata: Metadata) -> FileInfo {
        FileInfo { device: metadata.dev(), inode: metadata.ino(), links: metadata.nlink() }
    }
}

#[cfg(windows)]
mod windows {
    use std::fs::{self, File, OpenOptions};
    use std::io;
    use std::os::windows::fs::{FileExt, OpenOptionsExt};
    use std::path::Path;

    use super::FileInfo;

    /// `ERROR_TOO_MANY_OPEN_FILES`.
    pub(crate) const OUT_OF_FILES: &[i32] = &[4];
    /// `ERROR_INVALID_FUNCTION` and `ERROR_NOT_SUPPORTED`.
    pub(crate) const UNSUPPORTED: &[i32] = &[1, 50];
    /// Allows opening a directory.
    const FILE_FLAG_BACKUP_SEMANTICS: u32 = 0x0200_0000;
    /// The weakest access right that allows syncing a directory.
    const FILE_ADD_SUBDIRECTORY: u32 = 4;

    /// New files and directories inherit the access control list of their parent.
    pub(crate) fn private_file() -> OpenOptions {
        OpenOptions::new()
    }

    pub(crate) fn create_private_dir(dir: &Path) -> io::Result<()> {
        fs::create_dir(dir)
    }

    pub(crate) fn sync_dir(dir: &Path) -> io::Result<()> {
        open(dir, FILE_ADD_SUBDIRECTORY)?.sync_all()
    }

    pub(crate) fn read_at(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        file.seek_read(buffer, offset)
    }

    pub(crate) fn write_at(file: &File, bytes: &[u8], offset: u64) -> io::Result<usize> {
        file.seek_write(bytes, offset)
    }

    pub(crate) fn file_info(file: &File) -> io::Result<FileInfo> {
        let info = winapi_util::file::information(file)?;
        Ok(FileInfo {
            device: info.volume_serial_number(),
            inode: info.file_index(),
            links: info.number_of_links(),
        })
    }

    pub(crate) fn path_info(path: &Path) -> io::Result<FileInfo> {
        file_info(&open(path, 0)?)
    }

    /// Opens a file or a directory.
    fn open(path: &Path, access: u32) -> io::Result<File> {
        OpenOptions::new().access_mode(access).custom_flags(FILE_FLAG_BACKUP_SEMANTICS).open(path)
    }
}

/// Returns a number that distinguishes a bind mount from its parent, or zero before Linux 5.8.
#[cfg(target_os = "linux")]
pub(crate) fn mount_id(path: &std::path::Path) -> u64 {
    use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
    statx(CWD, path, AtFlags::empty(), StatxFlags::MNT_ID).map_or(0, |info| info.stx_mnt_id)
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn mount_id(_path: &std::path::Path) -> u64 {
    0
}

/// Preallocates a file.
#[cfg(target_os = "linux")]
pub(crate) fn reserve(file: &std::fs::File, bytes: u64) -> std::io::Result<()> {
    use rustix::fs::{FallocateFlags, fallocate};
    let allocate = || fallocate(file, FallocateFlags::empty(), 0, bytes);
    Ok(rustix::io::retry_on_intr(allocate)?)
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn reserve(_file: &std::fs::File, _bytes: u64) -> std::io::Result<()> {
    Err(std::io::ErrorKind::Unsupported.into())
}

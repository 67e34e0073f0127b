//! Keeps a directory usable by its service after an operator has modified it as root.

use std::io;
use std::path::Path;

/// Runs `work`, and then gives the files in `dir` that belong to root to the owner of `dir`. A new
/// directory goes to the owner of its parent. The member file next to `dir` is treated as part of
/// it. Ownership is also restored if `work` fails, and never changes on Windows.
///
/// # Errors
///
/// Returns the error of `work`, or an error if an owner cannot be changed.
pub fn preserve_owner<T, E: From<io::Error>>(
    dir: &Path,
    work: impl FnOnce() -> Result<T, E>,
) -> Result<T, E> {
    #[cfg(unix)]
    if let Some(tree) = unix::Tree::new(dir) {
        let result = work();
        let restored = tree.restore_owner();
        let value = result?;
        restored?;
        return Ok(value);
    }
    #[cfg(not(unix))]
    let _ = dir;
    work()
}

#[cfg(unix)]
mod unix {
    use std::fs::{self, Metadata};
    use std::io;
    use std::os::unix::fs::{MetadataExt, lchown};
    use std::path::{self, Path, PathBuf};

    /// A directory that belongs to a user other than root.
    pub struct Tree {
        /// The directory, or its topmost ancestor that does not exist yet.
        top: PathBuf,
        member_file: PathBuf,
        owner: Metadata,
    }

    impl Tree {
        pub fn new(dir: &Path) -> Option<Self> {
            // Collecting the components removes a trailing slash.
            let dir: PathBuf = path::absolute(dir).ok()?.components().collect();
            let owner = dir.ancestors().find_map(|path| path.metadata().ok())?;
            let missing = dir.ancestors().take_while(|path| !path.exists()).last();
            let top = missing.map_or_else(|| dir.canonicalize().ok(), |top| Some(top.into()))?;
            let mut member_file = dir.into_os_string();
            member_file.push(".member");
            (owner.uid() != 0).then(|| Self { top, member_file: member_file.into(), owner })
        }

        pub fn restore_owner(&self) -> io::Result<()> {
            self.chown(&self.top)?;
            self.chown(&self.member_file)
        }

        /// Follows no links, because the owner could point them at files outside the tree.
        fn chown(&self, path: &Path) -> io::Result<()> {
            let file = match path.symlink_metadata() {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
                file => file?,
            };
            if path.ends_with("lost+found") || (!file.is_dir() && file.nlink() > 1) {
                return Ok(());
            }
            if file.is_dir() {
                fs::read_dir(path)?.try_for_each(|entry| self.chown(&entry?.path()))?;
            }
            if file.uid() != 0 {
                return Ok(());
            }
            match lchown(path, Some(self.owner.uid()), Some(self.owner.gid())) {
                // This process is not root, so it has not created the file.
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
                changed => changed,
            }
        }
    }
}

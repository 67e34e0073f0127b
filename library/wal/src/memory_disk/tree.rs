//! The directory tree of a `MemoryDisk`.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::mem;
use std::path::{self, Component, Path, PathBuf};

use super::file::SharedFile;

/// All files and directories except the root, by their normalized paths.
#[derive(Default)]
pub(super) struct Tree(BTreeMap<PathBuf, Node>);

enum Node {
    Directory,
    File(SharedFile),
}

impl Tree {
    fn node(&self, path: &Path) -> io::Result<&Node> {
        let path = normalize(path)?;
        if path.parent().is_none() {
            return Ok(&Node::Directory);
        }
        self.0.get(&path).ok_or(ErrorKind::NotFound.into())
    }

    pub(super) fn exists(&self, path: &Path) -> bool {
        self.node(path).is_ok()
    }

    pub(super) fn file(&self, path: &Path) -> io::Result<SharedFile> {
        match self.node(path)? {
            Node::File(file) => Ok(file.clone()),
            Node::Directory => Err(ErrorKind::IsADirectory.into()),
        }
    }

    /// Returns an error unless `path` is a directory.
    pub(super) fn check_dir(&self, path: &Path) -> io::Result<()> {
        match self.node(path)? {
            Node::Directory => Ok(()),
            Node::File(_) => Err(ErrorKind::NotADirectory.into()),
        }
    }

    pub(super) fn open_or_create(&mut self, path: &Path) -> io::Result<SharedFile> {
        if !self.exists(path) {
            self.check_dir(&path.join(".."))?;
            let file = Node::File(SharedFile::default());
            self.0.insert(normalize(path)?, file);
        }
        self.file(path)
    }

    pub(super) fn create_dir(&mut self, dir: &Path) -> io::Result<()> {
        if !self.exists(dir) {
            let dir = normalize(dir)?;
            self.create_dir(&dir.join(".."))?;
            self.0.insert(dir, Node::Directory);
        }
        self.check_dir(dir)
    }

    pub(super) fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.check_dir(dir)?;
        let dir = normalize(dir)?;
        let children = self.0.keys().filter(|path| path.parent() == Some(&dir));
        let names = children.filter_map(|path| path.file_name()?.to_str());
        Ok(names.map(str::to_owned).collect())
    }

    /// Removes a file, or a directory and its contents.
    pub(super) fn remove(&mut self, path: &Path) -> io::Result<()> {
        let removed = normalize(path)?;
        self.0.retain(|path, _| !path.starts_with(&removed));
        Ok(())
    }

    pub(super) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let from = normalize(from)?;
        let to = normalize(to)?;
        let source = self.node(&from)?;
        if from == to {
            return Ok(());
        }
        if to.starts_with(&from) {
            return Err(ErrorKind::InvalidInput.into());
        }
        self.check_destination(source, &to)?;
        self.0.remove(&to);
        for (path, node) in mem::take(&mut self.0) {
            let moved = path.strip_prefix(&from).map(|rest| to.join(rest));
            self.0.insert(moved.unwrap_or(path), node);
        }
        Ok(())
    }

    /// A file can replace only a file, and a directory can replace only an empty directory.
    fn check_destination(&self, source: &Node, to: &Path) -> io::Result<()> {
        match source {
            _ if !self.exists(to) => self.check_dir(&to.join("..")),
            Node::File(_) => self.file(to).map(drop),
            Node::Directory if self.list(to)?.is_empty() => Ok(()),
            Node::Directory => Err(ErrorKind::DirectoryNotEmpty.into()),
        }
    }
}

/// Returns the absolute form of `path`, without `.` and `..`. An empty path means `.`.
fn normalize(path: &Path) -> io::Result<PathBuf> {
    let mut normalized = PathBuf::new();
    for component in path::absolute(Path::new(".").join(path))?.components() {
        match component {
            Component::ParentDir => _ = normalized.pop(),
            component => normalized.push(component),
        }
    }
    Ok(normalized)
}

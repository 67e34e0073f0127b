//! Temporary directories for a cluster's data. They are removed even if a command is interrupted,
//! so that no copy of the data is left behind.

use std::path::{Path, PathBuf};
use std::{fs, io, mem, process, thread};

use parking_lot::Mutex;
use tokio::runtime::Builder;

use super::platform;

/// The number of attempts to remove a directory. An attempt fails if another thread concurrently
/// creates a file in the directory.
const REMOVAL_ATTEMPTS: usize = 10;

static REGISTRY: Mutex<Registry> = Mutex::new(Registry { is_listening: false, paths: Vec::new() });

struct Registry {
    is_listening: bool,
    paths: Vec<PathBuf>,
}

/// A directory that is removed when this value is dropped, and on SIGINT or SIGTERM. On Linux, it
/// is also removed on SIGHUP, unless the process ignores that signal.
///
/// Creating the first `WorkDir` installs a handler that exits the process on these signals, so use
/// this type only in short-lived commands. Other threads keep running while the handler removes the
/// directory, so create its subdirectories without their parents, unlike [`fs::create_dir_all`].
#[derive(Debug)]
pub(super) struct WorkDir(PathBuf);

impl WorkDir {
    /// Creates a directory in `parent` that only its owner can access.
    ///
    /// # Errors
    /// Returns an error if the directory cannot be created or the signal handler cannot be
    /// installed.
    pub(super) fn temporary(parent: &Path) -> io::Result<Self> {
        let builder = platform::private_temp_dir("little-raft-");
        // The original error has the random name, which the user has never seen.
        let describe = |error: io::Error| {
            let text = format!("cannot write to {}: {}", parent.display(), error.kind());
            io::Error::new(error.kind(), text)
        };
        Self::create(|| Ok(builder.tempdir_in(parent).map_err(describe)?.keep()))
    }

    /// Creates a [temporary](Self::temporary) directory on the file system that contains or will
    /// contain `path`, so that the permissions and free space of that file system can be checked.
    ///
    /// # Errors
    /// Returns the same errors as [`temporary`](Self::temporary).
    pub(super) fn near(path: &Path) -> io::Result<Self> {
        let existing = path.ancestors().find(|ancestor| ancestor.exists());
        Self::temporary(existing.unwrap_or(Path::new(".")))
    }

    /// Takes ownership of the directory that `create` creates. The signal handler is installed
    /// first, and a signal that arrives during `create` is handled afterward.
    ///
    /// # Errors
    /// Returns an error if `create` fails or the signal handler cannot be installed.
    pub(super) fn create(create: impl FnOnce() -> io::Result<PathBuf>) -> io::Result<Self> {
        let mut registry = REGISTRY.lock();
        if !registry.is_listening {
            listen()?;
            registry.is_listening = true;
        }
        let path = create()?;
        registry.paths.push(path.clone());
        Ok(Self(path))
    }

    /// Returns the path of the directory.
    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    /// Keeps the directory, and returns its path.
    pub(super) fn keep(mut self) -> PathBuf {
        REGISTRY.lock().paths.retain(|path| *path != self.0);
        mem::take(&mut self.0)
    }
}

impl Drop for WorkDir {
    fn drop(&mut self) {
        let paths = &mut REGISTRY.lock().paths;
        if let Some(at) = paths.iter().position(|path| *path == self.0) {
            remove(&paths.swap_remove(at));
        }
    }
}

fn remove(path: &Path) {
    for attempt in 1..=REMOVAL_ATTEMPTS {
        match fs::remove_dir_all(path) {
            Ok(()) => return,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return,
            Err(error) if attempt == REMOVAL_ATTEMPTS => {
                let path = path.display();
                tracing::warn!("cannot remove {path}, which may contain data: {error}");
            }
            Err(_) => {}
        }
    }
}

fn listen() -> io::Result<()> {
    let runtime = Builder::new_current_thread().enable_io().build()?;
    let signal = {
        let _context = runtime.enter();
        platform::exit_code_on_signal()?
    };
    let handler = move || {
        let code = runtime.block_on(signal);
        // Hold the lock until the process exits, so that no other thread can create or keep a
        // directory after the cleanup.
        let registry = REGISTRY.lock();
        registry.paths.iter().for_each(|path| remove(path));
        #[allow(clippy::exit, reason = "the signal requests termination")]
        process::exit(code);
    };
    let thread = thread::Builder::new().name("signals".into());
    thread.spawn(handler).map(drop)
}

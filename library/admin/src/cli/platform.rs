//! The permissions and signals that differ between operating systems.
//!
//! On Windows, a new directory inherits the access control list of its parent.

/// Returns a builder for a temporary directory that only its owner can access.
pub(crate) fn private_temp_dir(prefix: &str) -> tempfile::Builder<'_, 'static> {
    let mut builder = tempfile::Builder::new();
    builder.prefix(prefix);
    #[cfg(unix)]
    builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700));
    builder
}

/// Installs handlers for the termination signals. The future returns the exit code for the first
/// signal that arrives.
#[cfg(unix)]
pub(crate) fn exit_code_on_signal() -> std::io::Result<impl Future<Output = i32>> {
    use futures_util::future::select_all;
    use tokio::signal::unix::{SignalKind, signal};

    let mut kinds = vec![SignalKind::interrupt(), SignalKind::terminate()];
    // Installing a handler would defeat `nohup`.
    if is_ignored(SignalKind::hangup().as_raw_value()) == Some(false) {
        kinds.push(SignalKind::hangup());
    }
    let mut codes = Vec::new();
    for kind in kinds {
        let mut signal = signal(kind)?;
        codes.push(Box::pin(async move {
            signal.recv().await;
            128 + kind.as_raw_value()
        }));
    }
    Ok(async move { select_all(codes).await.0 })
}

/// Returns whether this process ignores a signal, or `None` if that is unknown. Only Linux exposes
/// this without unsafe code.
#[cfg(unix)]
fn is_ignored(signal: i32) -> Option<bool> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"))?;
    let mask = u128::from_str_radix(mask.trim(), 16).ok()?;
    Some(mask & (1 << (signal - 1)) != 0)
}

#[cfg(windows)]
pub(crate) fn exit_code_on_signal() -> std::io::Result<impl Future<Output = i32>> {
    let mut interrupt = tokio::signal::windows::ctrl_c()?;
    Ok(async move {
        interrupt.recv().await;
        130
    })
}

/// Locks a directory against concurrent restores, until the returned file is dropped. Returns
/// `None` if the directory cannot be locked on this platform or file system.
pub(crate) fn lock_dir(dir: &std::path::Path) -> std::io::Result<Option<std::fs::File>> {
    // `File::open` cannot open a directory on Windows.
    if !cfg!(unix) {
        return Ok(None);
    }
    let file = std::fs::File::open(dir)?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(std::fs::TryLockError::WouldBlock) => {
            Err(std::io::Error::other("another process is using it"))
        }
        // A restore must also work on a file system such as NFS, which grants exclusive locks only
        // on files that are open for writing, and therefore never on a directory.
        Err(std::fs::TryLockError::Error(_)) => Ok(None),
    }
}

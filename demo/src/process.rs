//! Child processes and signals.

use std::fs::File;
use std::io;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};

use crate::replica::Settings;

/// The process of a replica, which is killed on drop.
pub struct Process(Child);

impl Process {
    /// Starts a replica, and appends its output to the file `log`.
    pub fn start(settings: &Settings, log: &Path) -> io::Result<Self> {
        let log = File::options().create(true).append(true).open(log)?;
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["replica", &serde_json::to_string(settings)?]);
        // The child exits when this pipe is closed.
        command.stdin(Stdio::piped());
        command.stdout(log.try_clone()?).stderr(log);
        // In a process group of its own, the child does not receive the terminal's Ctrl-C. If the
        // demo is killed while the child is paused, the kernel ends the orphaned group.
        #[cfg(unix)]
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        command.spawn().map(Self)
    }

    /// Returns the exit status if the process has exited.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.0.try_wait().ok()?
    }

    /// Suspends or resumes the process.
    #[cfg(unix)]
    pub fn set_paused(&self, is_paused: bool) -> io::Result<()> {
        use rustix::process::{Pid, Signal, kill_process};
        let signal = if is_paused { Signal::STOP } else { Signal::CONT };
        Ok(kill_process(Pid::from_child(&self.0), signal)?)
    }

    #[cfg(not(unix))]
    pub fn set_paused(&self, _: bool) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // These calls fail only if the process has already exited.
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// Installs signal handlers, and returns a future that resolves when the demo should exit.
#[cfg(unix)]
pub fn interruption() -> io::Result<impl Future<Output = ()>> {
    use tokio::signal::unix::{SignalKind, signal};
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
    })
}

#[cfg(windows)]
pub fn interruption() -> io::Result<impl Future<Output = ()>> {
    let mut interrupt = tokio::signal::windows::ctrl_c()?;
    Ok(async move {
        interrupt.recv().await;
    })
}

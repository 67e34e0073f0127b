//! The `demo` subcommand, which runs three replicas as child processes on this host.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{env, io, thread};

use littleraft_archive::args::WriteArgs;

use crate::environment;

/// The delay before a killed replica is restarted.
const RESTART_DELAY: Duration = Duration::from_secs(3);

/// The options of the `demo` subcommand.
#[derive(clap::Args, Clone, Debug)]
pub struct DemoOptions {
    /// Parent of the three data directories. Defaults to a directory in the system's temp directory
    #[arg(long)]
    pub data_dir: Option<PathBuf>,
    /// Client port of the first replica. The other two replicas use the next two ports
    #[arg(long)]
    pub port: Option<u16>,
    /// Archive options for all three replicas
    #[command(flatten, next_help_heading = "Archive")]
    pub archive: WriteArgs,
}

impl DemoOptions {
    /// Runs three replicas as `serve` processes of this binary, and restarts any replica that is
    /// killed. By default, the replicas serve clients on `port` and the next two ports.
    ///
    /// # Errors
    /// Returns an error if a process cannot be spawned.
    pub fn run(&self, name: &str, port: u16) -> io::Result<()> {
        let port = self.port.unwrap_or(port);
        let default = || env::temp_dir().join(format!("little-raft-{name}"));
        let dir = self.data_dir.clone().unwrap_or_else(default);
        let members = [1, 2, 3].map(|id| format!("{id}=127.0.0.1:{}", port + 1000 + id));
        let members = members.join(",");
        println!("Starting three replicas with data in {}.", dir.display());
        println!(
            "Kill any replica with `kill -9 PID`; it restarts automatically. Press Ctrl-C to stop."
        );
        let binary = env::current_exe()?;
        let replicas = [1, 2, 3].map(|id| {
            let mut replica = Command::new(&binary);
            // These variables may point to a real cluster or its archive.
            for name in environment::variables() {
                replica.env_remove(name);
            }
            let listen = format!("127.0.0.1:{}", port + id - 1);
            replica
                .args(["serve", "--with-parent", "--members", &members])
                .args(["--id", &id.to_string(), "--listen", &listen])
                .arg("--data-dir")
                .arg(dir.join(id.to_string()))
                .args(flags(&self.archive))
                .stdin(Stdio::piped());
            thread::spawn(move || supervise(id, &listen, replica))
        });
        for replica in replicas {
            replica
                .join()
                .expect("supervisor thread should not panic")?;
        }
        Ok(())
    }
}

/// Converts the archive options back to flags for `serve`.
fn flags(archive: &WriteArgs) -> Vec<OsString> {
    let millis = |duration: Duration| Some(format!("{}ms", duration.as_millis()).into());
    let values = [
        ("url", archive.archive_url.clone().map(Into::into)),
        ("key-file", archive.archive_key_file.clone().map(Into::into)),
        ("max-lag", millis(archive.archive_max_lag)),
        (
            "snapshot-interval",
            millis(archive.archive_snapshot_interval),
        ),
        ("retention", millis(archive.archive_retention)),
    ];
    let flag = |(name, value): (_, Option<_>)| Some([format!("--archive-{name}").into(), value?]);
    values.into_iter().filter_map(flag).flatten().collect()
}

fn supervise(id: u16, listen: &str, mut replica: Command) -> io::Result<()> {
    loop {
        let mut child = replica.spawn()?;
        println!("replica {id} is listening on {listen} (pid {})", child.id());
        // `wait` would close the child's stdin, which would make the child exit.
        let input = child.stdin.take();
        let status = child.wait()?;
        drop(input);
        println!("replica {id} exited ({status})");
        if status.code().is_some() {
            // The replica was not killed, so a restart would only repeat the error.
            return Ok(());
        }
        thread::sleep(RESTART_DELAY);
    }
}

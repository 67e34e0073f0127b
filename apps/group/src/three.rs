//! Three replicas on this machine, each in a process of its own.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{env, io, thread};

use little_raft_archive::args::WriteArgs;

/// Time after which a replica that has ended starts again.
const PAUSE: Duration = Duration::from_secs(3);

/// The options of three replicas on one machine.
#[derive(clap::Args, Clone, Debug)]
pub struct ThreeOptions {
    /// The directory for the data of all three. Without it, they use one for temporary files
    #[arg(long)]
    pub data_dir: Option<PathBuf>,
    /// The port for clients of the first replica. Those of the others follow
    #[arg(long)]
    pub port: Option<u16>,
    /// The archive of the three
    #[command(flatten)]
    pub archive: WriteArgs,
}

impl ThreeOptions {
    /// Starts three replicas of this program with `serve`, and starts each again that is killed. Without other options, their clients
    /// connect to `port` and the next two.
    ///
    /// # Errors
    /// If a process can't be started.
    pub fn run(&self, name: &str, port: u16) -> io::Result<()> {
        let port = self.port.unwrap_or(port);
        let default = || env::temp_dir().join(format!("little-raft-{name}"));
        let dir = self.data_dir.clone().unwrap_or_else(default);
        let members = [1, 2, 3].map(|id| format!("{id}=127.0.0.1:{}", port + 1000 + id));
        let members = members.join(",");
        println!("Three replicas start. Their data is in {}.", dir.display());
        println!("Kill any of them with `kill -9 PROCESS`, and it comes back. Ctrl-C ends all.");
        let program = env::current_exe()?;
        let replicas = [1, 2, 3].map(|id| {
            let mut replica = Command::new(&program);
            let listen = format!("127.0.0.1:{}", port + id - 1);
            replica
                .args(["serve", "--with-parent", "--members", &members])
                .args(["--id", &id.to_string(), "--listen", &listen])
                .arg("--data-dir")
                .arg(dir.join(id.to_string()))
                .args(flags(&self.archive))
                .stdin(Stdio::piped());
            thread::spawn(move || keep_running(id, &listen, replica))
        });
        for replica in replicas {
            replica.join().expect("it doesn't panic")?;
        }
        Ok(())
    }
}

/// Returns the flags that give a replica this archive.
fn flags(archive: &WriteArgs) -> Vec<OsString> {
    let time = |duration: Duration| Some(format!("{}ms", duration.as_millis()).into());
    let values = [
        ("url", archive.archive_url.clone().map(Into::into)),
        ("key-file", archive.archive_key_file.clone().map(Into::into)),
        ("max-lag", time(archive.archive_max_lag)),
        ("snapshot-interval", time(archive.archive_snapshot_interval)),
        ("retention", time(archive.archive_retention)),
    ];
    let flag = |(name, value): (_, Option<_>)| Some([format!("--archive-{name}").into(), value?]);
    values.into_iter().filter_map(flag).flatten().collect()
}

fn keep_running(id: u16, listen: &str, mut replica: Command) -> io::Result<()> {
    loop {
        let mut running = replica.spawn()?;
        println!(
            "replica {id} answers at {listen} (process {})",
            running.id()
        );
        // `wait` would close the input first, and so end it.
        let input = running.stdin.take();
        let status = running.wait()?;
        drop(input);
        println!("replica {id} has ended ({status})");
        if status.code().is_some() {
            // It wasn't killed. What it has said last would only come again.
            return Ok(());
        }
        thread::sleep(PAUSE);
    }
}

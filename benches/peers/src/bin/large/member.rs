//! A server process that accepts etcd's flags, and its data directory.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use etcd_client::{Client, GetOptions};

/// The readiness timeout, which is long enough for a server to read 20 GB.
const TIMEOUT: Duration = Duration::from_secs(1200);

/// A running server. Dropping it kills the process and deletes its data.
pub struct Member {
    command: Vec<String>,
    process: Child,
    dir: PathBuf,
    pub client: String,
}

impl Member {
    /// Starts `program`, which may include a subcommand. If `others` is not empty, the server joins
    /// the cluster of those members.
    pub fn start(program: &str, parent: &Path, name: &str, peer: &str, others: &str) -> Self {
        let dir = parent.join(format!("large-{}-{name}", std::process::id()));
        let client = free_url();
        let (state, initial_members) = match others {
            "" => ("new", format!("{name}={peer}")),
            others => ("existing", format!("{others},{name}={peer}")),
        };
        let data_dir = dir.display().to_string();
        let flags = [
            ("--name", name),
            ("--data-dir", &data_dir),
            ("--listen-client-urls", &client),
            ("--advertise-client-urls", &client),
            ("--listen-peer-urls", peer),
            ("--initial-advertise-peer-urls", peer),
            ("--initial-cluster", &initial_members),
            ("--initial-cluster-state", state),
            ("--quota-backend-bytes", "68719476736"),
            ("--log-level", "error"),
        ];
        let flags = flags.iter().flat_map(|(flag, value)| [*flag, *value]);
        let command = program.split(' ').chain(flags).map(str::to_owned);
        let command: Vec<String> = command.collect();
        Self {
            process: spawn(&command),
            command,
            dir,
            client,
        }
    }

    /// Kills the process and starts it again.
    pub fn restart(&mut self) {
        self.kill();
        self.process = spawn(&self.command);
    }

    fn kill(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }

    /// Waits until the server serves reads and has at least `keys` keys, and returns a client.
    pub async fn ready(&self, keys: i64) -> Client {
        let (begun, count) = (Instant::now(), GetOptions::new().with_prefix());
        let count = count.with_count_only().with_serializable();
        while begun.elapsed() < TIMEOUT {
            if let Ok(mut client) = Client::connect([&self.client], None).await
                && let Ok(found) = client.get("key/", Some(count.clone())).await
                && found.count() >= keys
            {
                return client;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        panic!("timed out waiting for {} to become ready", self.command[0]);
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.kill();
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

fn spawn(command: &[String]) -> Child {
    let mut process = Command::new(&command[0]);
    process.args(&command[1..]);
    process.stdout(Stdio::null()).stderr(Stdio::null());
    let process = process.spawn();
    process.unwrap_or_else(|error| panic!("failed to start {}: {error}", command[0]))
}

/// Returns a URL with a currently unused port.
pub fn free_url() -> String {
    let socket = TcpListener::bind("127.0.0.1:0").expect("a port should be free");
    format!(
        "http://{}",
        socket.local_addr().expect("socket should be bound")
    )
}

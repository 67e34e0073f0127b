//! A cluster of three server processes, configured with etcd's flags, which our server also
//! accepts.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use etcd_client::Client;

const MEMBERS: usize = 3;
/// The startup timeout, which is long enough for three servers to start on a busy host.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The unit in which Linux reports CPU time.
const TICK: Duration = Duration::from_millis(10);

/// A running cluster. Dropping it kills the processes and deletes their data.
pub struct Cluster {
    processes: Vec<Child>,
    clients: Vec<String>,
    dir: PathBuf,
}

impl Cluster {
    /// Starts three instances of `program`, passing `first` before etcd's flags.
    pub fn start(name: &str, program: &Path, first: &[&str], parent: &Path) -> Self {
        let dir = parent.join(format!("{name}-{}", std::process::id()));
        let (clients, peers) = (free_urls(), free_urls());
        let named = peers
            .iter()
            .enumerate()
            .map(|(at, url)| format!("m{at}={url}"));
        let initial_members = named.collect::<Vec<_>>().join(",");
        let processes = (0..MEMBERS).map(|at| {
            Command::new(program)
                .args(first)
                .args(["--name", &format!("m{at}"), "--data-dir"])
                .arg(dir.join(at.to_string()))
                .args(["--listen-client-urls", &clients[at]])
                .args(["--advertise-client-urls", &clients[at]])
                .args(["--listen-peer-urls", &peers[at]])
                .args(["--initial-advertise-peer-urls", &peers[at]])
                .args(["--initial-cluster", &initial_members])
                .args(["--initial-cluster-state", "new", "--log-level", "error"])
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()
                .unwrap_or_else(|error| panic!("failed to start {}: {error}", program.display()))
        });
        let processes = processes.collect();
        Self {
            processes,
            clients,
            dir,
        }
    }

    /// Returns the total CPU time used by all processes.
    pub fn processor_time(&self) -> Duration {
        self.processes.iter().map(processor_time).sum()
    }

    /// Waits for a leader that accepts writes, and returns its client URL.
    pub async fn leader(&self) -> String {
        let begun = Instant::now();
        loop {
            for url in &self.clients {
                if leads(url).await.unwrap_or(false) {
                    return url.clone();
                }
            }
            assert!(begun.elapsed() < TIMEOUT, "timed out waiting for a leader");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

fn processor_time(process: &Child) -> Duration {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", process.id()));
    let stat = stat.expect("/proc/PID/stat should be readable");
    // Skip the process name, which is in parentheses and may contain spaces.
    let (_, fields) = stat
        .rsplit_once(')')
        .expect("stat should contain the process name");
    let ticks = fields.split_whitespace().skip(11).take(2);
    let ticks: u32 = ticks
        .map(|field| field.parse::<u32>().expect("CPU time should be a number"))
        .sum();
    TICK * ticks
}

async fn leads(url: &str) -> Result<bool, etcd_client::Error> {
    let mut client = Client::connect([url], None).await?;
    let status = client.status().await?;
    let own = status.header().map_or(0, |header| header.member_id());
    let leads = status.leader() == own && own != 0;
    if leads {
        client.put("ready", "yes", None).await?;
    }
    Ok(leads)
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for process in &mut self.processes {
            let _ = process.kill();
            let _ = process.wait();
        }
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

/// Returns URLs with currently unused ports.
fn free_urls() -> Vec<String> {
    let sockets: Vec<TcpListener> = (0..MEMBERS)
        .map(|_| TcpListener::bind("127.0.0.1:0").expect("a port should be free"))
        .collect();
    let addresses = sockets.iter().map(|s| s.local_addr().expect("bound"));
    addresses
        .map(|address| format!("http://{address}"))
        .collect()
}

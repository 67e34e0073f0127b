//! A cluster of three servers.

use std::path::Path;
use std::time::Duration;

use littleraft_api::etcdserverpb::StatusRequest;
use littleraft_api::etcdserverpb::maintenance_client::MaintenanceClient;
use littleraft_launcher::{Addresses, Product, Server};

use crate::common::{connect, until};

/// The unit in which Linux reports CPU time.
const TICK: Duration = Duration::from_millis(10);

/// A running cluster. Dropping it kills the processes and deletes their data.
pub struct Cluster {
    pub members: [Addresses; 3],
    servers: [Server; 3],
}

impl Cluster {
    pub fn start(product: &Product, parent: &Path) -> Self {
        let members = [(); 3].map(|()| Addresses::free());
        let servers = members.map(|own| Server::start(product, own, &members, parent));
        Self { members, servers }
    }

    /// Returns the total CPU time used by all servers.
    pub fn cpu_time(&self) -> Duration {
        self.servers.iter().map(cpu_time).sum()
    }

    /// Waits for a leader.
    pub async fn leader(&self) -> Addresses {
        until("a leader", async || {
            for member in self.members {
                let mut client = MaintenanceClient::new(connect(member).await);
                let status = client.status(StatusRequest {}).await.ok()?.into_inner();
                if status.leader == status.header?.member_id {
                    return Some(member);
                }
            }
            None
        })
        .await
    }
}

fn cpu_time(server: &Server) -> Duration {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", server.pid()));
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

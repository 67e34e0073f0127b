//! Three replicas that cannot apply a command, for the browser tests in `testing/dashboard`. It
//! prints the URL of their dashboard, and runs until it is killed.

use std::error::Error;
use std::io::{self, Read};

use axum::Router;
use littleraft::disk::MemoryDisk;
use littleraft::raw::{Bytes, Encoding, InMemory, RawStateMachine};
use littleraft::transport::MemoryCluster;
use littleraft::{Context, Replica};
use littleraft_dashboard::Dashboard;
use tokio::net::TcpListener;

const IDS: [u64; 3] = [1, 2, 3];

struct Failing;

impl RawStateMachine for Failing {
    type Kind = InMemory;
    type Command = Bytes;
    type Response = ();
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;

    fn apply(&mut self, _: Bytes, _: &Context) -> io::Result<()> {
        Err(io::Error::other("the database is unavailable"))
    }

    fn snapshot(&self) -> io::Result<Vec<u8>> {
        Ok(Vec::new())
    }

    fn restore(&mut self, _: &mut dyn Read) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    let urls = IDS.map(|id| format!("http://{address}/{id}/"));
    let transport = MemoryCluster::new();
    let mut routes = Router::new();
    let mut replicas = Vec::new();
    for id in IDS {
        let builder = Replica::builder(id).members(IDS.map(|id| (id, id)));
        let builder = builder.cluster(transport.link(id)).disk(MemoryDisk::new());
        let (builder, dashboard) = Dashboard::new().peers(&urls).attach(builder);
        routes = routes.nest_service(&format!("/{id}"), dashboard);
        replicas.push(builder.start(|| Failing)?);
    }
    replicas[0].status_when(|status| status.leader.is_some()).await?;
    let _proposal = replicas[0].propose(Bytes::new());
    println!("{}", urls[0]);
    Ok(axum::serve(listener, routes).await?)
}

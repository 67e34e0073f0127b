//! Runs a Little Raft cluster on this host, with a guided tour and a dashboard.
//!
//! The demo starts itself once per replica. [`store`] and [`replica`] are the code of those
//! processes, and use the library as your application would. The other modules are the parent
//! process: [`cluster`] starts and kills the replicas, [`tour`] leads through the failures, and
//! [`dashboard`] lets the user cause them.

mod client;
mod cluster;
mod controls;
mod dashboard;
mod error;
mod ports;
mod process;
mod replica;
mod store;
mod tour;
mod transport;
mod workload;

use std::io::{self, IsTerminal};
use std::process::ExitCode;
use std::sync::Arc;

use cluster::Cluster;
use error::DemoError;
use ports::Ports;
use workload::Workload;

const USAGE: &str = "\
Usage: cargo run [-- OPTION]

Starts three replicas, leads through their failures, and then keeps running if it has a terminal.

  --tour     Exit after the tour, even in a terminal
  --no-tour  Skip the tour, and run until Ctrl-C
";

#[tokio::main]
async fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let result = match args[..] {
        [] => run(true, io::stdout().is_terminal()).await,
        ["--tour"] => run(true, false).await,
        ["--no-tour"] => run(false, true).await,
        ["replica", settings] => replica::run(settings).await,
        ["-h" | "--help"] => {
            print!("{USAGE}");
            Ok(())
        }
        _ => Err(DemoError::Usage(USAGE)),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(has_tour: bool, keeps_running: bool) -> Result<(), DemoError> {
    // Handle the signals first, so that none of them can leave the directory behind.
    let interrupted = process::interruption().map_err(DemoError::system("handle signals"))?;
    let dir = tempfile::TempDir::with_prefix("little-raft-demo-");
    let dir = dir.map_err(DemoError::system("create a temporary directory"))?;
    let (ports, listener) = Ports::reserve().await?;
    let cluster = Arc::new(Cluster::new(dir.path(), ports));

    println!("Little Raft: three processes, each with its own log on disk and its own ports.");
    println!("Their data and their output are in {}", dir.path().display());
    println!("Open the dashboard:\n\n    {}", ports.dashboard_url());
    let result = tokio::select! {
        biased;
        () = interrupted => Ok(()),
        result = dashboard::serve(listener, &cluster) => result,
        result = run_cluster(&cluster, has_tour, keeps_running) => result,
    };
    cluster.close();
    if result.is_err() {
        eprintln!("The replicas' output is kept in {}", dir.keep().display());
    }
    result
}

async fn run_cluster(
    cluster: &Arc<Cluster>,
    has_tour: bool,
    keeps_running: bool,
) -> Result<(), DemoError> {
    for id in cluster::INITIAL_MEMBERS {
        cluster.start(id)?;
    }
    if has_tour {
        tour::run(cluster).await?;
    }
    if keeps_running {
        println!("\nYour turn: write keys and break replicas in the dashboard. Ctrl-C exits.");
        cluster.enable_controls();
        // After the tour, a light load keeps the logs moving.
        let _workload = has_tour.then(|| Workload::background(cluster));
        std::future::pending::<()>().await;
    }
    Ok(())
}

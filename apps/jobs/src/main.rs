//! A replicated work queue that is compatible with beanstalkd.

mod abandoned;
mod clients;
mod connection;
mod disk;
mod job;
mod jobs;
mod machine;
mod metrics;
mod request;
mod service;
#[cfg(test)]
mod simulated;
mod stats;
#[cfg(test)]
mod tests;
mod tube;
mod wait_queue;

use std::error::Error;
use std::process::ExitCode;
use std::sync::Arc;

use apps_common::{
    Acceptor, AdminCommand, AdminEndpoint, ArchiveCommand, DemoOptions, Port, Process,
    ReplicaOptions, RestoreOptions, bind,
};
use axum::Router;
use clap::Parser;
use mimalloc::MiMalloc;

use crate::machine::Machine;
use crate::service::Service;

/// Unlike the system allocator, mimalloc returns the memory of a drained backlog to the OS.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// beanstalkd's default port.
const PORT: u16 = 11300;

/// A fault-tolerant work queue that is compatible with beanstalkd.
#[derive(Parser)]
#[command(version)]
enum Options {
    /// Run a three-replica cluster on this host
    Demo(DemoOptions),
    /// Run one replica
    Serve(Box<ServeOptions>),
    #[command(flatten)]
    Admin(AdminCommand),
    /// Inspect an archive
    #[command(subcommand)]
    Archive(ArchiveCommand),
    /// Restore one replica of a new cluster from an archive, at a point in time
    Restore(RestoreOptions),
}

#[derive(clap::Args)]
struct ServeOptions {
    #[command(flatten)]
    replica: ReplicaOptions,
    /// Maximum job size in bytes
    #[arg(long, default_value_t = 65_535, help_heading = "Client API")]
    max_job_size: usize,
    /// Address on which to serve Prometheus metrics at /metrics, over plain HTTP
    #[arg(long, value_name = "HOST:PORT", help_heading = "Client API")]
    listen_metrics: Option<String>,
}

fn main() -> ExitCode {
    apps_common::end(match apps_common::parse() {
        Options::Demo(options) => options.run("jobs", PORT).map_err(Into::into),
        Options::Serve(options) => serve(&options),
        Options::Admin(command) => command.run::<Machine>(),
        Options::Archive(command) => command.run(),
        Options::Restore(options) => options.run::<Machine>(),
    })
}

#[tokio::main]
async fn serve(options: &ServeOptions) -> Result<(), Box<dyn Error>> {
    let process = Process::exit_on_signal()?;
    let tls = Acceptor::new(&options.replica.tls)?;
    let port = Port::new(bind(&options.replica.listen).await?)?;
    let metrics_port = match &options.listen_metrics {
        Some(address) => Some(Port::new(bind(address).await?)?),
        None => None,
    };
    let admin = AdminEndpoint::bind(&options.replica).await?;
    let service = Service::start(&options.replica, options.max_job_size)?;
    process.exit_with_replica(&service.replica, &service.archiving);
    if let Some(admin) = admin {
        admin.serve(&service.replica, &service.metrics, Router::new());
    }
    if let Some(port) = metrics_port {
        tokio::spawn(metrics::serve(port, Arc::clone(&service)));
    }
    port.serve(tls, move |client| {
        connection::serve(Arc::clone(&service), client)
    })
    .await
}

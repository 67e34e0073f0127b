//! A replicated work queue that is compatible with beanstalkd.

mod abandoned;
mod clients;
mod connection;
mod disk;
mod job;
mod jobs;
mod machine;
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
    Acceptor, AdminCommand, ArchiveCommand, DemoOptions, Port, Process, ReplicaOptions,
    RestoreOptions, bind,
};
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
    /// Restore one replica of a new cluster from an archive or a backup
    Restore(RestoreOptions),
}

#[derive(clap::Args)]
struct ServeOptions {
    #[command(flatten)]
    replica: ReplicaOptions,
    /// Maximum job size in bytes
    #[arg(long, default_value_t = 65_535, help_heading = "Client API")]
    max_job_size: usize,
}

fn main() -> ExitCode {
    apps_common::exit_code(match apps_common::parse() {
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
    let start = || Service::start(&options.replica, options.max_job_size);
    let (port, service) = port.during_startup(start).await;
    let service = service?;
    process.exit_with_replica(&service.replica, &service.archiving);
    port.serve(tls, move |client| {
        connection::serve(Arc::clone(&service), client)
    })
    .await
}

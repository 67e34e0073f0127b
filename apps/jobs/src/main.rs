//! A replicated work queue that is compatible with beanstalkd.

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

use apps_group::{
    ArchiveCommand, DemoOptions, Port, ReplaceOptions, ReplicaOptions, RestoreOptions, SkipOptions,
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
    Serve {
        #[command(flatten)]
        replica: ReplicaOptions,
        /// Maximum job size in bytes
        #[arg(long, default_value_t = 65_535, help_heading = "Client API")]
        max_job_size: usize,
    },
    /// Replace a lost replica with a new replica
    Replace(ReplaceOptions),
    /// Skip a poison entry that stops the replicas each time they start
    Skip(SkipOptions),
    /// Inspect an archive
    #[command(subcommand)]
    Archive(ArchiveCommand),
    /// Restore one replica of a new cluster from an archive, at a point in time
    Restore(RestoreOptions),
}

fn main() -> ExitCode {
    apps_group::end(match Options::parse() {
        Options::Demo(options) => options.run("jobs", PORT).map_err(Into::into),
        Options::Serve {
            replica,
            max_job_size,
        } => serve(&replica, max_job_size),
        Options::Replace(options) => options.run(),
        Options::Skip(options) => options.run(),
        Options::Archive(command) => command.run(),
        Options::Restore(options) => options.run::<Machine>(),
    })
}

#[tokio::main]
async fn serve(options: &ReplicaOptions, max_job_size: usize) -> Result<(), Box<dyn Error>> {
    let mut port = Port::new(options.bind().await?)?;
    let service = Service::start(options, max_job_size)?;
    apps_group::exit_with_replica(&service.replica, &service.archiving, options)?;
    loop {
        let (stream, _) = port.accept().await;
        let service = Arc::clone(&service);
        tokio::spawn(async move {
            // A broken client connection is not a server error.
            let _ = connection::serve(service, stream).await;
        });
    }
}

//! A work queue for clients of beanstalkd, on several machines.

mod clients;
mod connection;
mod disk;
mod job;
mod jobs;
mod line;
mod machine;
mod request;
mod service;
#[cfg(test)]
mod simulated;
mod stats;
#[cfg(test)]
mod tests;
mod tube;

use std::error::Error;
use std::process::ExitCode;
use std::sync::Arc;

use apps_group::{
    ArchiveCommand, Port, ReplaceOptions, ReplicaOptions, RestoreOptions, SkipOptions, ThreeOptions,
};
use clap::Parser;
use mimalloc::MiMalloc;

use crate::machine::Machine;
use crate::service::Service;

/// It gives the memory of a backlog back. The system's allocator keeps it.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// The port of beanstalkd.
const PORT: u16 = 11300;

/// A work queue that speaks beanstalkd's protocol and survives the loss of machines.
#[derive(Parser)]
#[command(version)]
enum Options {
    /// Starts three replicas on this machine
    Demo(ThreeOptions),
    /// Starts one replica
    Serve {
        #[command(flatten)]
        replica: ReplicaOptions,
        /// The largest job, in bytes
        #[arg(long, default_value_t = 65_535)]
        max_job_size: usize,
    },
    /// Lets a new replica take the place of a lost one
    Replace(ReplaceOptions),
    /// Skips an entry at which the replicas stop at each start, and keeps all others
    Skip(SkipOptions),
    /// Looks into an archive
    #[command(subcommand)]
    Archive(ArchiveCommand),
    /// Makes the data directory of one replica of a new group, which begins at a moment of an archive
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
    apps_group::end_process_with(&service.replica, &service.archiving, options)?;
    loop {
        let (stream, _) = port.accept().await;
        let service = Arc::clone(&service);
        tokio::spawn(async move {
            // Clients that vanish are no failure of ours.
            let _ = connection::serve(service, stream).await;
        });
    }
}

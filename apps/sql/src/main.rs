//! SQLite on several machines, for all clients of libSQL.

#[cfg(test)]
#[path = "../../group/tests/common/address.rs"]
mod address;
mod failure;
mod files;
mod http;
mod past;
mod service;
mod state;
mod statements;

use std::error::Error;
use std::path::PathBuf;
use std::process::ExitCode;

use apps_group::{
    ArchiveCommand, Port, ReplaceOptions, ReplicaOptions, RestoreOptions, SkipOptions,
    ThreeOptions, WebOptions,
};
use clap::Parser;
use tokio::runtime;

use crate::http::{Site, SiteOptions, connections};
use crate::past::ExportOptions;
use crate::service::Service;
use crate::state::machine::Machine;

/// The port that libSQL's own server has.
const PORT: u16 = 8080;
/// Each call that waits for its turn has a thread.
const THREADS: usize = 4_096;
/// The stack of each thread. SQLite's limits for nested expressions, views and triggers can add up. Only the used part takes memory.
const STACK_BYTES: usize = 8 << 20;

/// SQLite on several machines, for all clients of libSQL.
#[derive(Parser)]
#[command(version)]
enum Options {
    /// Starts three replicas on this machine
    Demo(ThreeOptions),
    /// Starts one replica
    Serve(ServeOptions),
    /// Lets a new replica take the place of a lost one
    Replace(ReplaceOptions),
    /// Skips an entry at which the replicas stop at each start, and keeps all others
    Skip(SkipOptions),
    /// Looks into an archive
    #[command(subcommand)]
    Archive(ArchiveCommand),
    /// Makes the data directory of one replica of a new group, which begins at a moment of an archive
    Restore(RestoreOptions),
    /// Writes one database into an SQLite file, as it was at a moment of an archive
    Export(ExportOptions),
}

#[derive(clap::Args)]
struct ServeOptions {
    #[command(flatten)]
    replica: ReplicaOptions,
    #[command(flatten)]
    web: WebOptions,
    /// A file with the token that opens all databases, and the calls that manage them. Clients give it as `authToken`. All replicas need
    /// the same
    #[arg(long)]
    token_file: Option<PathBuf>,
    /// Let the host NAME.DOMAIN stand for the database NAME
    #[arg(long)]
    domain: Option<String>,
}

fn main() -> ExitCode {
    apps_group::end(match Options::parse() {
        Options::Demo(options) => options.run("sql", PORT).map_err(Into::into),
        Options::Serve(options) => serve(&options),
        Options::Replace(options) => options.run(),
        Options::Skip(options) => options.run(),
        Options::Archive(command) => command.run(),
        Options::Restore(options) => options.run::<Machine>(),
        Options::Export(options) => options.run(),
    })
}

fn serve(options: &ServeOptions) -> Result<(), Box<dyn Error>> {
    let mut runtime = runtime::Builder::new_multi_thread();
    runtime.thread_stack_size(STACK_BYTES);
    let runtime = runtime.max_blocking_threads(THREADS).enable_all().build()?;
    runtime.block_on(listen(options))
}

async fn listen(options: &ServeOptions) -> Result<(), Box<dyn Error>> {
    let token = match &options.token_file {
        Some(path) => {
            let token = std::fs::read_to_string(path);
            let token = token.map_err(|error| format!("can't read {}: {error}", path.display()))?;
            Some(token.trim().into())
        }
        None => None,
    };
    let listener = options.replica.bind().await?;
    let address = listener.local_addr()?;
    // This raises the limit of open files, which says how many databases stay open.
    let port = Port::new(listener)?;
    let service = Service::start(&options.replica)?;
    apps_group::end_process_with(&service.replica, &service.archiving, &options.replica)?;
    let (has_login, domain) = (token.is_some(), options.domain.clone());
    let mut web = options.web.clone();
    web.allow_host
        .extend(domain.iter().flat_map(|name| [name.clone(), format!("*.{name}")]));
    let site = Site::new(service, SiteOptions { token, domain });
    site.meet_peers(address.port());
    connections::serve(port, web.guard(site.pages(), address, has_login)).await
}

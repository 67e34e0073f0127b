//! Replicated SQLite for libSQL clients.

mod codes;
mod failure;
mod files;
#[cfg(test)]
mod fixtures;
mod http;
mod point_in_time;
mod service;
mod state;
mod statements;

use std::error::Error;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use apps_common::{
    Acceptor, AdminCommand, ArchiveCommand, DemoOptions, Port, Process, ReplicaOptions,
    RestoreOptions, WebOptions, bind,
};
use bytesize::ByteSize;
use clap::Parser;
use littleraft_admin::read_tokens;
use tokio::runtime;

use crate::http::{Api, ApiOptions, connections, policy, shutdown};
use crate::point_in_time::export::ExportOptions;
use crate::service::Service;
use crate::state::machine::Machine;
use crate::statements::memory;
use crate::statements::streams::WRITE_IDLE_TIMEOUT;

/// musl's allocator has a global lock, which would serialize concurrent statements.
#[cfg(target_env = "musl")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// sqld's default port.
const PORT: u16 = 8080;
/// The size of the blocking thread pool. Each request that is waiting for a write permit occupies a
/// thread.
const THREADS: usize = 4_096;

/// Replicated SQLite for libSQL clients.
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
    /// Export one database from an archive to a SQLite file, at a point in time
    Export(ExportOptions),
}

#[derive(clap::Args)]
// Replicas forward requests to each other's client ports, so they need TLS if clients do.
#[command(mut_arg("cert_file", |arg| arg.requires("peer_cert_file")))]
struct ServeOptions {
    #[command(flatten)]
    replica: ReplicaOptions,
    #[command(flatten)]
    web: WebOptions,
    /// File with the operator token, which grants access to all databases and the management API.
    /// Clients pass it as `authToken`. All replicas need the same token. To rotate it, list
    /// several, one per line
    #[arg(long, help_heading = "Client API")]
    token_file: Option<PathBuf>,
    /// Route requests for the host NAME.DOMAIN to the database NAME
    #[arg(long, help_heading = "Client API")]
    domain: Option<String>,
    /// Roll back a write transaction that is idle for this long, because it blocks other writers
    #[arg(long, value_name = "DURATION", help_heading = "Client API")]
    #[arg(default_value_t = WRITE_IDLE_TIMEOUT.into())]
    write_idle_timeout: humantime::Duration,
    /// Fail a statement that needs more memory than this, including the changes of its transaction
    #[arg(long, value_name = "SIZE", help_heading = "Client API")]
    #[arg(default_value = "512MiB")]
    max_statement_memory: ByteSize,
}

fn main() -> ExitCode {
    apps_common::exit_code(match apps_common::parse() {
        Options::Demo(options) => options.run("sql", PORT).map_err(Into::into),
        Options::Serve(options) => serve(&options),
        Options::Admin(command) => command.run::<Machine>(),
        Options::Archive(command) => command.run(),
        Options::Restore(options) => options.run::<Machine>(),
        Options::Export(options) => options.run(),
    })
}

fn serve(options: &ServeOptions) -> Result<(), Box<dyn Error>> {
    memory::install(options.max_statement_memory.as_u64());
    let mut runtime = runtime::Builder::new_multi_thread();
    runtime.thread_stack_size(memory::THREAD_STACK_BYTES);
    let runtime = runtime.max_blocking_threads(THREADS).enable_all().build()?;
    let result = runtime.block_on(listen(options));
    // Do not wait for running statements.
    runtime.shutdown_background();
    result
}

async fn listen(options: &ServeOptions) -> Result<(), Box<dyn Error>> {
    let process = Process::exit_on_signal()?;
    let tokens = options.token_file.as_deref().map(read_tokens);
    let tokens = tokens.transpose()?.unwrap_or_default();
    let peer_tls = &options.replica.peer_tls;
    let tls = Acceptor::new(&options.replica.tls)?.with_peers(peer_tls);
    let listener = bind(&options.replica.listen).await?;
    let address = listener.local_addr()?;
    // Creating the port raises the open file limit. This must happen before the service starts,
    // because the limit determines how many databases stay open.
    let port = Port::new(listener)?;
    let (port, service) = port
        .during_startup(|| Service::start(&options.replica))
        .await;
    let service = service?;
    let has_auth = !tokens.is_empty();
    let domain = options.domain.clone();
    let mut web = options.web.clone();
    web.allow_host.extend(
        domain
            .iter()
            .flat_map(|name| [name.clone(), format!("*.{name}")]),
    );
    let api_options = ApiOptions {
        tokens,
        domain,
        connector: peer_tls.connector(),
        write_idle_timeout: options.write_idle_timeout.into(),
    };
    let api = Api::new(Arc::clone(&service), api_options);
    let transfer = shutdown::transfer(Arc::clone(&api));
    process.exit_after_transfer(&service.replica, &service.archiving, transfer);
    api.start_peer_tasks(address.port());
    let router = web.guard(Arc::clone(&api).router(), address, has_auth);
    tokio::select! {
        served = connections::serve(port, tls, router) => served,
        error = policy::missing_token(api) => Err(error.into()),
    }
}

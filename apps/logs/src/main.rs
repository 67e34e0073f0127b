//! A replicated log store for Loki, OpenTelemetry and rsyslog clients.

mod blocks;
mod body;
mod chunk;
mod compute;
#[cfg(test)]
mod date_tests;
mod error;
mod files;
#[cfg(test)]
mod fixtures;
mod follow;
#[cfg(test)]
mod http_tests;
#[cfg(test)]
mod isolation_tests;
#[cfg(test)]
mod limit_tests;
mod line;
mod logql;
mod logs;
mod machine;
mod memory;
mod otlp;
mod params;
mod parquet;
mod permits;
mod policy;
mod port;
mod push;
mod query;
#[cfg(test)]
mod query_tests;
mod rejection;
mod relp;
mod response;
#[cfg(test)]
mod result_tests;
mod service;
#[cfg(test)]
mod simulated;
mod status;
#[cfg(test)]
mod storage_tests;
mod store;
mod streams;
mod syslog;
mod tail;
mod tenant;
#[cfg(test)]
mod tenant_tests;
#[cfg(test)]
mod tests;
mod text;
mod unsupported;
mod users;

use std::error::Error;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use apps_common::{
    Acceptor, AdminCommand, ArchiveCommand, Connector, DemoOptions, Metrics, Port, Process,
    ReplicaOptions, RestoreOptions, WebOptions, bind,
};
use axum::Router;
use axum::http::HeaderValue;
use axum::middleware::{from_fn_with_state, map_request};
use axum::routing::{any, get, post};
use clap::Parser;
use mimalloc::MiMalloc;
use tokio::task::block_in_place;

use crate::logs::PolicyChange;
use crate::machine::Machine;
use crate::policy::{PolicyOptions, RetentionFlags};
use crate::port::Server;
use crate::service::Service;
use crate::users::Users;

/// mimalloc returns the memory of a large request to the OS, whereas the system allocator retains
/// that memory in per-thread pools.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// Loki's default port.
const PORT: u16 = 3100;

/// A replicated log store with a total order of lines, for Loki, OpenTelemetry and rsyslog clients.
#[derive(Parser)]
#[command(version)]
enum Options {
    /// Run a three-replica cluster on this host
    Demo(DemoOptions),
    /// Run one replica
    Serve {
        #[command(flatten)]
        replica: Box<ReplicaOptions>,
        #[command(flatten)]
        web: WebOptions,
        /// The retention of a new cluster. Use `policy` to change it later
        #[command(flatten)]
        retention: RetentionFlags,
        /// Require authentication, using a file with one NAME:PASSWORD per line, or
        /// NAME[TENANT|...]:PASSWORD to limit a user to these tenants. Syslog has no
        /// authentication, so with this option syslog connections are accepted only from loopback
        /// addresses
        #[arg(long, help_heading = "Client API")]
        user_file: Option<PathBuf>,
    },
    /// Print the latest lines and follow new ones, until the connection is lost
    Tail {
        /// LogQL query, such as '{app="mail"} |= "error"'
        #[arg(default_value = "{}")]
        query: String,
        /// Client address of a replica
        #[arg(long, default_value = "127.0.0.1:3100")]
        address: String,
        /// Number of existing lines to print first
        #[arg(long, default_value_t = 10)]
        limit: usize,
        /// Tenant ID, sent as X-Scope-OrgID
        #[arg(long)]
        tenant: Option<HeaderValue>,
        /// Authenticate as the first NAME:PASSWORD in this file
        #[arg(long)]
        user_file: Option<PathBuf>,
        /// Connect with TLS, and verify the replicas with these CA certificates (PEM)
        #[arg(long)]
        cacert: Option<PathBuf>,
        /// Client certificate (PEM), for replicas that use --trusted-ca-file
        #[arg(long, requires_all = ["cacert", "key"])]
        cert: Option<PathBuf>,
        /// Private key for --cert (PEM)
        #[arg(long, requires = "cert")]
        key: Option<PathBuf>,
    },
    /// Print or change the cluster's retention, and whether it requires authentication
    Policy(PolicyOptions),
    #[command(flatten)]
    Admin(AdminCommand),
    /// Inspect an archive
    #[command(subcommand)]
    Archive(ArchiveCommand),
    /// Restore one replica of a new cluster from an archive or a backup
    Restore(RestoreOptions),
}

#[tokio::main]
async fn main() -> ExitCode {
    apps_common::exit_code(run(apps_common::parse()).await)
}

async fn run(options: Options) -> Result<(), Box<dyn Error>> {
    match options {
        Options::Demo(options) => options.run("logs", PORT)?,
        Options::Serve {
            replica,
            web,
            retention,
            user_file,
        } => {
            let users = user_file.map(|path| Users::read(&path)).transpose()?;
            serve(
                &replica,
                &web,
                retention.change(Some(users.is_some())),
                users,
            )
            .await?;
        }
        Options::Policy(options) => options.run().await?,
        Options::Admin(command) => block_in_place(|| command.run::<Machine>())?,
        Options::Archive(command) => command.run()?,
        Options::Restore(options) => options.run::<Machine>()?,
        Options::Tail {
            query,
            address,
            limit,
            tenant,
            user_file,
            cacert,
            cert,
            key,
        } => {
            let users = user_file.map(|path| Users::read(&path)).transpose()?;
            let authorization = users.map(|users| users.authorization());
            let connector = Connector::new(cacert, cert.zip(key));
            follow::follow(&connector, &address, &query, limit, authorization, tenant).await?;
        }
    }
    Ok(())
}

async fn serve(
    options: &ReplicaOptions,
    web: &WebOptions,
    flags: PolicyChange,
    users: Option<Users>,
) -> Result<(), Box<dyn Error>> {
    let process = Process::exit_on_signal()?;
    let tls = Acceptor::new(&options.tls)?;
    let listener = bind(&options.listen).await?;
    let address = listener.local_addr()?;
    let port = Port::new(listener)?;
    let (port, service) = port.during_startup(|| Service::start(options, flags)).await;
    let service = service?;
    process.exit_with_replica(&service.replica, &service.archiving);
    let has_auth = users.is_some();
    let server = Server {
        is_relp_local: has_auth,
        router: web.guard(router(Arc::clone(&service), users), address, has_auth),
        service,
    };
    server.run(port, tls).await
}

fn router(service: Arc<Service>, users: Option<Users>) -> Router {
    let api = Router::new()
        .route("/push", post(push::push))
        .route("/query", any(query::query))
        .route("/query_range", any(query::query_range))
        .route("/format_query", any(query::format_query))
        .route("/labels", any(query::labels))
        .route("/label", any(query::labels))
        .route("/label/{name}/values", any(query::values))
        .route("/series", any(query::series))
        .route("/index/stats", any(query::size))
        .route("/tail", get(tail::tail))
        .route("/status/buildinfo", get(status::version));
    let router = Router::new()
        .nest("/loki/api/v1", api)
        .route("/otlp/v1/logs", post(otlp::export))
        .layer(map_request(unsupported::check_headers))
        .route("/metrics", get(status::metrics));
    let router = match users {
        // Readiness probes need no authentication.
        Some(users) => router
            .layer(from_fn_with_state(Arc::new(users), users::check))
            .route("/ready", get(status::ready)),
        None => router
            .route("/ready", get(status::ready))
            .layer(from_fn_with_state(
                Arc::clone(&service),
                users::check_anonymous,
            )),
    };
    let track = from_fn_with_state(Arc::clone(&service.metrics), Metrics::track);
    router.layer(track).with_state(service)
}

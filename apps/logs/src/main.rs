//! Collects lines on several machines, for clients of Loki, OpenTelemetry and rsyslog.

mod answer;
mod asked;
mod blocks;
mod body;
mod chunk;
mod compute;
mod files;
mod follow;
#[cfg(test)]
mod hostile;
#[cfg(test)]
mod http;
mod line;
mod logql;
mod logs;
mod machine;
mod memory;
mod otlp;
mod parquet;
mod port;
mod push;
mod query;
mod refusal;
mod relp;
mod service;
#[cfg(test)]
mod simulated;
mod status;
mod store;
#[cfg(test)]
mod stored;
mod streams;
mod syslog;
mod tail;
mod tenant;
#[cfg(test)]
mod tenant_tests;
#[cfg(test)]
mod tests;
mod users;

use std::error::Error;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use apps_group::{
    ArchiveCommand, ReplaceOptions, ReplicaOptions, RestoreOptions, SkipOptions, ThreeOptions,
    WebOptions,
};
use axum::Router;
use axum::http::HeaderValue;
use axum::middleware::from_fn_with_state;
use axum::routing::{any, get, post};
use clap::Parser;
use mimalloc::MiMalloc;

use crate::logs::Keep;
use crate::machine::Machine;
use crate::port::Server;
use crate::service::Service;
use crate::users::Users;

/// It gives the memory of a large request back. The system's allocator keeps it for each thread that has had one.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// The port of Loki.
const PORT: u16 = 3100;
const HOUR: u64 = 3_600 * 1_000_000_000;

/// Collects the lines of many machines, complete and in one order, for clients of Loki, OpenTelemetry and rsyslog.
#[derive(Parser)]
#[command(version)]
enum Options {
    /// Starts three replicas on this machine
    Demo(ThreeOptions),
    /// Starts one replica
    Serve {
        #[command(flatten)]
        replica: ReplicaOptions,
        #[command(flatten)]
        web: WebOptions,
        /// Remove lines after so many hours
        #[arg(long, default_value_t = 168)]
        keep_hours: u64,
        /// Remove the oldest lines when all have more than this, in MiB before they are compressed
        #[arg(long, default_value_t = 10_240)]
        keep_mib: u64,
        /// Answer only users of this file, which has NAME:PASSWORD on each line. Syslog has no login, and may only come from this machine
        #[arg(long)]
        user_file: Option<PathBuf>,
    },
    /// Prints the last lines, and each new one
    Tail {
        /// The lines to print, such as '{app="mail"} |= "error"'
        #[arg(default_value = "{}")]
        query: String,
        /// The replicas to ask, one after the other
        #[arg(
            long,
            value_delimiter = ',',
            default_value = "127.0.0.1:3100,127.0.0.1:3101,127.0.0.1:3102"
        )]
        addresses: Vec<String>,
        /// How many old lines to print first
        #[arg(long, default_value_t = 10)]
        limit: usize,
        /// The tenant whose lines to print, sent as X-Scope-OrgID
        #[arg(long)]
        tenant: Option<HeaderValue>,
        /// Log in as the first user of this file, which has NAME:PASSWORD on each line
        #[arg(long)]
        user_file: Option<PathBuf>,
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

#[tokio::main]
async fn main() -> ExitCode {
    apps_group::end(run(Options::parse()).await)
}

async fn run(options: Options) -> Result<(), Box<dyn Error>> {
    match options {
        Options::Demo(options) => options.run("logs", PORT)?,
        Options::Serve {
            replica,
            web,
            keep_hours,
            keep_mib,
            user_file,
        } => {
            let keep = Keep {
                age: keep_hours.saturating_mul(HOUR),
                bytes: keep_mib.saturating_mul(1 << 20),
            };
            let users = user_file.map(|path| Users::read(&path)).transpose()?;
            serve(&replica, &web, keep, users).await?;
        }
        Options::Replace(options) => options.run()?,
        Options::Skip(options) => options.run()?,
        Options::Archive(command) => command.run()?,
        Options::Restore(options) => options.run::<Machine>()?,
        Options::Tail {
            query,
            addresses,
            limit,
            tenant,
            user_file,
        } => {
            let users = user_file.map(|path| Users::read(&path)).transpose()?;
            let login = users.map(|users| users.login()).transpose()?;
            follow::follow(&addresses, &query, limit, login, tenant).await?;
        }
    }
    Ok(())
}

async fn serve(
    options: &ReplicaOptions,
    web: &WebOptions,
    keep: Keep,
    users: Option<Users>,
) -> Result<(), Box<dyn Error>> {
    let listener = options.bind().await?;
    let address = listener.local_addr()?;
    let service = Service::start(options, keep)?;
    apps_group::end_process_with(&service.replica, &service.archiving, options)?;
    let has_login = users.is_some();
    let server = Server {
        is_relp_local: has_login,
        router: web.guard(router(Arc::clone(&service), users), address, has_login),
        service,
    };
    Ok(server.run(listener).await?)
}

fn router(service: Arc<Service>, users: Option<Users>) -> Router {
    let api = Router::new()
        .route("/push", post(push::push))
        .route("/query", any(query::query))
        .route("/query_range", any(query::query_range))
        .route("/labels", any(query::labels))
        .route("/label", any(query::labels))
        .route("/label/{name}/values", any(query::values))
        .route("/series", any(query::series))
        .route("/index/stats", any(query::size))
        .route("/tail", get(tail::tail))
        .route("/status/buildinfo", get(status::version));
    let mut router = Router::new()
        .nest("/loki/api/v1", api)
        .route("/otlp/v1/logs", post(otlp::export))
        .route("/metrics", get(status::metrics));
    if let Some(users) = users {
        router = router.layer(from_fn_with_state(Arc::new(users), users::check));
    }
    // Programs that watch the replica need no login.
    let router = router.route("/ready", get(status::ready));
    router.with_state(service)
}

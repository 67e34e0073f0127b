//! The admin endpoint and the administrative commands of the apps, from `littleraft-admin`. The
//! endpoint has its own port, because the client port of `jobs` does not serve HTTP.

use std::error::Error;
use std::io;
use std::net::ToSocketAddrs;
use std::path::{Path, PathBuf};

use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use littleraft::Builder;
use littleraft::raw::RawStateMachine;
use littleraft_admin::cli::recover::describe_recovery;
use littleraft_admin::cli::{Client, ClusterCommand, Target};
use littleraft_admin::{Admin, ApiError, read_tokens, register_metrics};
use littleraft_tools::preserve_owner;
use littleraft_tools::recover::{Recovery, recover_cluster};

use crate::layout::STATE_DIR;
use crate::metrics::Registrar;
use crate::recover::RecoverOptions;
use crate::shutdown;
use crate::socket::dual_stack;
use crate::tls::PeerTlsOptions;

/// The flags that enable the admin endpoint.
#[derive(clap::Args, Clone, Debug, Default)]
pub struct AdminOptions {
    /// Address to listen on for probes and administrative commands, on the host of the peer
    /// address. Requires --peer-cert-file, --admin-token-file or both
    #[arg(long, value_name = "HOST:PORT", help_heading = "Administration")]
    pub listen_admin: Option<String>,
    /// File with the token that administrative commands must send. To rotate it, list several, one
    /// per line
    #[arg(long, help_heading = "Administration")]
    pub admin_token_file: Option<PathBuf>,
}

impl AdminOptions {
    /// Serves the endpoint with the app's own `routes`, if `--listen-admin` is set. Adds the
    /// replica's metrics to `metrics` in any case.
    pub(crate) fn serve<M: RawStateMachine>(
        &self,
        builder: Builder<M>,
        tls: &PeerTlsOptions,
        metrics: &Registrar,
        routes: Router,
    ) -> Result<Builder<M>, Box<dyn Error>> {
        let Some(address) = &self.listen_admin else {
            return Ok(register_metrics(builder, &metrics.0)?);
        };
        let routes = routes.layer(from_fn(delay_shutdown));
        let mut admin = Admin::new().registry(&metrics.0).routes(routes);
        if let Some(path) = &self.admin_token_file {
            admin = admin.tokens(read_tokens(path)?);
        }
        if let Some(tls) = tls.transport() {
            admin = admin.tls(tls);
        } else if self.admin_token_file.is_none() {
            return Err("--listen-admin requires --admin-token-file or --peer-cert-file".into());
        }
        let listen_error = |error: &dyn Error| format!("cannot listen on {address}: {error}");
        let addresses = address
            .to_socket_addrs()
            .map_err(|error| listen_error(&error))?;
        let addresses: Vec<_> = addresses.map(dual_stack).collect();
        let served = admin.serve(builder, &addresses[..]);
        Ok(served.map_err(|error| listen_error(&error))?)
    }
}

/// Treats a request like that of a client during a shutdown, so that its write is archived.
async fn delay_shutdown(request: Request, next: Next) -> Result<Response, ApiError> {
    let _guard = shutdown::guard();
    if shutdown::is_draining() {
        return Err(ApiError::unavailable("the replica is shutting down"));
    }
    Ok(next.run(request).await)
}

/// The administrative subcommands.
#[derive(clap::Subcommand, Clone, Debug)]
pub enum AdminCommand {
    /// The subcommands for a running cluster.
    #[command(flatten)]
    Cluster(ClusterCommand),
    /// Recover a cluster that has lost its quorum, from one stopped replica
    Recover(RecoverOptions),
}

/// A state machine whose cluster can be recovered from one replica.
pub trait Recoverable {
    /// Passes the durable state in `dir`, if any, to [`Recovery::machine`]. The replica's log ends
    /// at `last_index`.
    ///
    /// # Errors
    /// Returns an error if the state is unreadable, or a new cluster cannot continue from it.
    fn add_state(recovery: Recovery, dir: &Path, last_index: u64) -> io::Result<Recovery>;
}

impl AdminCommand {
    /// Runs the command for an app with the state machine `M`.
    ///
    /// # Errors
    /// Returns an error if the cluster is unreachable or rejects the request.
    pub fn run<M: Recoverable>(&self) -> Result<(), Box<dyn Error>> {
        match self {
            Self::Cluster(command) => run_in_cluster(command),
            Self::Recover(options) => preserve_owner(&options.data_dir, || recover::<M>(options)),
        }
    }
}

/// Connects to a cluster, and verifies its certificates as its replicas do.
///
/// # Errors
/// Returns an error if no endpoint responds.
pub async fn connect(target: &Target) -> Result<Client, Box<dyn Error>> {
    let files = target.tls.clone();
    let tls = PeerTlsOptions { files }.transport();
    Ok(target.connect_with(tls).await?)
}

#[tokio::main(flavor = "current_thread")]
async fn run_in_cluster(command: &ClusterCommand) -> Result<(), Box<dyn Error>> {
    Ok(command.run(&connect(command.target()).await?).await?)
}

fn recover<M: Recoverable>(options: &RecoverOptions) -> Result<(), Box<dyn Error>> {
    let dir = &options.data_dir;
    let (survivor, _) = options.inspect(dir, "restore URL", |id| id.to_string())?;
    if !options.accept_data_loss {
        return Ok(options.print_consequences(&survivor, "recover", "", "")?);
    }
    let recovery = Recovery::accept_data_loss();
    let recovery = M::add_state(recovery, &dir.join(STATE_DIR), survivor.last.index)?;
    print!("{}", describe_recovery(&recover_cluster(dir, &recovery)?));
    Ok(())
}

//! Command-line options and startup of a replica.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use littleraft::config::Config;
use littleraft::error::StartError;
use littleraft::raw::{DurableStateMachine, RawStateMachine};
use littleraft::{Builder, Replica};
use littleraft_admin::cli::{Staging, parse_member};
use littleraft_archive::args::WriteArgs;

use crate::admin::AdminOptions;
use crate::archive::{ArchiveHandle, init_logging, raise_log_retention};
use crate::layout::{DEFAULT_MEMBERS, check_format, cluster_token, record_format};
use crate::metrics::Metrics;
use crate::process::exit_on_stdin_eof;
use crate::replay::Restorable;
use crate::tls::{ClientTlsOptions, PeerTlsOptions};

/// A running replica, its archive and its metrics.
pub type Started<M> = (Replica<M>, ArchiveHandle<M>, Arc<Metrics>);

/// The replica options that all apps share.
#[derive(clap::Args, Clone, Debug)]
pub struct ReplicaOptions {
    /// ID of this replica
    #[arg(long, default_value_t = 1, help_heading = "Cluster")]
    pub id: u64,
    /// IDs and peer addresses of the initial replicas, such as 1=10.0.0.1:7000,2=10.0.0.2:7000. A
    /// new cluster starts once all of them are running
    #[arg(long, value_delimiter = ',', value_parser = parse_member)]
    #[arg(default_value = DEFAULT_MEMBERS, help_heading = "Cluster")]
    pub members: Vec<(u64, String)>,
    /// Name that keeps this cluster apart from others that use or have used the same addresses. Use
    /// the same value on all replicas. It is not a secret
    #[arg(long, value_name = "NAME", help_heading = "Cluster")]
    pub cluster_token: Option<String>,
    /// Join the running cluster that has a replica at this peer address. --members is then ignored
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    #[arg(requires_all = ["id", "peer_address"], help_heading = "Cluster")]
    pub join: Vec<String>,
    /// Peer address of this replica, if it uses --join
    #[arg(long, value_name = "HOST:PORT", requires = "join")]
    #[arg(help_heading = "Cluster")]
    pub peer_address: Option<String>,
    /// Data directory of this replica
    #[arg(long, help_heading = "Storage")]
    pub data_dir: PathBuf,
    /// Address to listen on for client connections. 0.0.0.0 also accepts IPv6
    #[arg(long, help_heading = "Client API")]
    pub listen: String,
    /// Disable self-healing: do not restore corrupt data from the other replicas automatically
    #[arg(long, help_heading = "Storage")]
    pub no_self_healing: bool,
    /// Exit when standard input is closed
    #[arg(long, hide = true)]
    pub with_parent: bool,
    /// Options for administrative commands
    #[command(flatten)]
    pub admin: AdminOptions,
    /// TLS options for clients
    #[command(flatten)]
    pub tls: ClientTlsOptions,
    /// TLS options for peers
    #[command(flatten)]
    pub peer_tls: PeerTlsOptions,
    /// Archive options
    #[command(flatten, next_help_heading = "Archive")]
    pub archive: WriteArgs,
}

impl ReplicaOptions {
    /// Starts a replica of the cluster `name`, its admin endpoint and its archiver. The `start`
    /// callback receives the configured builder.
    ///
    /// This method blocks until the replica has entered its cluster, while the library logs what it
    /// is waiting for. Binaries should therefore create a [`Process`](crate::Process) first.
    ///
    /// # Errors
    /// Returns an error if the replica cannot start, or the data directory belongs to another app.
    pub fn start<M: Restorable>(
        &self,
        name: &str,
        config: Config,
        start: impl FnOnce(Builder<M>) -> Result<Replica<M>, StartError>,
    ) -> Result<Started<M>, Box<dyn Error>> {
        init_logging();
        let archive = self.archive.open()?;
        let metrics = Metrics::new(name.split('-').next().unwrap_or(name), &self.data_dir);
        let builder = self.builder(name, config)?;
        let routes = M::admin_routes(builder.weak_replica());
        let mut builder = self
            .admin
            .serve(builder, &self.peer_tls, &metrics.registrar, routes)?;
        if self.with_parent {
            exit_on_stdin_eof();
        }
        Staging::new(&self.data_dir).finish()?;
        check_format(&self.data_dir, name)?;
        if let Some((archive, _)) = &archive {
            builder = archive.attach(builder);
        }
        let replica = start(builder)?;
        replica.started().wait()?;
        // A full disk must not prevent the start, and the next start tries again.
        if let Err(error) = record_format(&self.data_dir, name) {
            crate::log!("cannot record the format of the data directory: {error}");
        }
        let archiving = ArchiveHandle::start(archive, &replica, |_| 0)?;
        metrics.add_archive(&archiving);
        crate::log!("replica {} has started", self.id);
        Ok((replica, archiving, metrics))
    }

    /// Like [`start`](Self::start), for a durable state machine. The library calls `open` again
    /// after each repair.
    ///
    /// # Errors
    /// See [`start`](Self::start).
    pub fn start_durable<M: DurableStateMachine + Restorable>(
        &self,
        name: &str,
        open: impl FnMut(&Path) -> std::io::Result<M> + Send + 'static,
    ) -> Result<Started<M>, Box<dyn Error>> {
        let mut config = Config::default();
        if self.archive.archive_url.is_some() {
            raise_log_retention(&mut config);
        }
        self.start(name, config, |builder| builder.start_durable(open))
    }

    fn builder<M: RawStateMachine>(
        &self,
        name: &str,
        mut config: Config,
    ) -> Result<Builder<M>, Box<dyn Error>> {
        config.token = cluster_token(name, self.cluster_token.as_deref());
        config.stop_on_divergence = true;
        config.self_healing = !self.no_self_healing;
        let mut builder = Replica::builder(self.id)
            .data_dir(&self.data_dir)
            .config(config);
        if let Some(tls) = self.peer_tls.transport() {
            tls.check()?;
            builder = builder.tls(tls);
        }
        let Some(address) = &self.peer_address else {
            return Ok(builder.members(self.members.clone()));
        };
        Ok(builder.join(&self.join).address(address))
    }
}

//! Server startup and shutdown.

mod announce;
mod certificate_expiry;
mod compactor;
mod dashboard;
mod error;
mod full_member;
mod joining;
pub mod lessor;
mod parent;
mod process;
mod scrub;
mod startup;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use littleraft::config::{Config as ReplicaConfig, Timing};
use littleraft::error::StopReason;
use littleraft::raw::RawStateMachine;
use littleraft::status::Status;
use littleraft::{Builder, Replica};
use littleraft_dashboard::Recorder;
use sd_notify::NotifyState;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::api::dispatch::Routers;
use crate::api::witness::Witness;
use crate::api::{Api, BACKUPS_MAX, Jwt, Simple, Terminator, Tokens};
use crate::command::MemberAttributes;
use crate::config::{self, Address, AuthToken, Config, PortServices, ServeArgs, environment};
use crate::data_dir::{self, state_dir};
use crate::metrics::Metrics;
use crate::node::{Node, wait_for_status};
use crate::port::connections::{self, Clients};
use crate::port::http;
use crate::port::listener::Listener;
use crate::port::socket::dual_stack;
use crate::port::tls::Handshakes;
use crate::store::{Reader, Store};
use crate::traces::Traces;
use crate::watch::Hub;
use announce::announce;
pub use error::ServeError;
use startup::StartupGuard;

/// The grace period for in-flight requests during shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// The base timeout for a proposal or read. As in etcd, two election timeouts are added to it.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The size limit of the log that is retained for lagging members.
const RETAINED_BYTES: u64 = 64 << 20;

/// A port's incoming connections and the services on it.
type Port = (Clients, PortServices);

/// The consumers of the replica's events. Like the replica, they are kept across repairs.
struct Monitoring {
    metrics: Arc<Metrics>,
    recorder: Recorder,
}

impl Monitoring {
    fn new(config: &Config) -> Self {
        Self {
            metrics: Metrics::new(config.id, config.has_extensive_metrics),
            recorder: Recorder::default(),
        }
    }
}

/// Runs the server until it receives a shutdown signal or the replica fails.
///
/// # Errors
///
/// Returns an error if the server cannot start or fails while running.
pub fn serve(args: &ServeArgs) -> Result<(), ServeError> {
    let Some(path) = &args.config_file else {
        start_logging(args);
        return serve_with(args);
    };
    let args = config::file::read(path)?;
    start_logging(&args);
    let path = path.display();
    tracing::info!(
        "loaded configuration from {path}; other flags and environment variables are ignored"
    );
    serve_with(&args)
}

fn serve_with(args: &ServeArgs) -> Result<(), ServeError> {
    let unused = args.unused.warnings()?;
    for warning in unused.into_iter().chain(environment::warnings(variables())) {
        tracing::warn!("{warning}");
    }
    process::serve(args)
}

/// Returns the names of all environment variables, skipping those that are not valid UTF-8.
fn variables() -> impl Iterator<Item = String> {
    std::env::vars_os().filter_map(|(name, _)| name.into_string().ok())
}

fn start_logging(args: &ServeArgs) {
    let subscriber = tracing_subscriber::fmt()
        .with_max_level(args.log_level)
        .with_writer(io::stderr)
        // Do not report failures to write a log line, because writing that report would also fail
        // and cause a panic.
        .log_internal_errors(false)
        .with_ansi(io::IsTerminal::is_terminal(&io::stderr()));
    // Initialization fails only in tests that have already installed a subscriber, so the error is
    // ignored.
    drop(subscriber.try_init());
}

fn log_settings(config: &Config) {
    if config.is_initialized {
        let id = config.id;
        let dir = config.data_dir.display();
        tracing::info!(
            "{dir} already contains the data of member {id:x}, so the --initial-* flags are \
             ignored, except for the peer URL and token of a single server; use `little-raft \
             member` to change the membership or peer URLs"
        );
    }
    let exposed = config.peer_addresses.iter().find(|address| !address.ip().is_loopback());
    if config.is_peer_port_unauthenticated
        && let Some(exposed) = exposed
    {
        tracing::warn!(
            "peer port {exposed} is unauthenticated, so anyone who can reach it can impersonate a \
             member and destroy data; restrict access to it, or configure certificates \
             (--peer-cert-file)"
        );
    }
}

/// Binds the client ports. This is the first step of startup, because a port conflict is the most
/// common mistake, and a start that fails for this reason should not leave a data directory behind.
async fn open_ports(config: &Config) -> Result<Vec<Port>, ServeError> {
    let limits = connections::client_limits(config.max_message_bytes());
    let mut ports = Vec::new();
    for port in &config.client_ports {
        let listener = Listener::new(&port.address).await;
        let listener = listener.map_err(|source| ServeError::Listen {
            address: port.address.clone(),
            flag: port.flag,
            source,
        })?;
        let certificates = port.certificates.clone();
        let handshakes = certificates
            .map(|tls| Handshakes::new(tls, config.client_hosts(), port.allows_plaintext));
        let clients = connections::accept(listener, handshakes.transpose()?, limits.clone());
        ports.push((clients, port.services));
    }
    Ok(ports)
}

/// Binds the client ports, and begins the startup phase on them.
async fn open_ports_early(config: &Config) -> Result<(StartupGuard, Vec<Port>), ServeError> {
    let ports = open_ports(config).await?;
    let startup = StartupGuard::begin();
    let ports = ports
        .into_iter()
        .map(|(clients, services)| (startup.intercept(clients), services))
        .collect();
    Ok((startup, ports))
}

/// Checks that the peer ports are available. This check detects a port conflict early, because the
/// replica does not bind the ports until it has opened its data directory.
fn check_peer_ports(config: &Config) -> Result<(), ServeError> {
    for address in &config.peer_addresses {
        std::net::TcpListener::bind(dual_stack(*address)).map_err(|source| ServeError::Listen {
            address: Address::Tcp(*address),
            flag: "--listen-peer-urls",
            source,
        })?;
    }
    Ok(())
}

/// Converts the replica's stop reason, if any, to the result of the process.
fn log_stop(stop_reason: Option<StopReason>) -> Result<(), ServeError> {
    tracing::info!("stopped");
    match stop_reason {
        None => Ok(()),
        // As in etcd, removal from the cluster is not a failure, because the operator requested it
        // and a restart would not help.
        Some(StopReason::Removed) => {
            tracing::warn!(
                "this member was permanently removed from the cluster; if `member list` still \
                 shows this member, restart it; otherwise, add it as a new member with an empty \
                 --data-dir"
            );
            Ok(())
        }
        Some(reason) => Err(reason.into()),
    }
}

/// Serves one opened store until a shutdown signal arrives or `failed` resolves. Returns the result
/// of `failed`.
async fn serve_api(
    config: &Config,
    api: Arc<Api>,
    failed: impl Future<Output = Option<StopReason>>,
    ports: Vec<Port>,
    stopping: watch::Receiver<bool>,
) -> Option<StopReason> {
    let closing = api.node.closing(stopping.clone());
    let data_dir = config.data_dir.display();
    tracing::info!(
        member = %format_args!("{:x}", api.id),
        replica = %api.id,
        %data_dir,
        peers = ?config.peer_addresses,
        urls = ?config.client_urls,
        "serving clients"
    );
    let announcing = tokio::spawn(announce(Arc::clone(&api)));
    tokio::spawn({
        let api = Arc::clone(&api);
        async move { api.terminator.follow(&api.node, closing).await }
    });
    let lease_expiry = tokio::spawn({
        let api = Arc::clone(&api);
        let checkpoints = config.lease_checkpoints;
        async move { lessor::run(&api.node, &api.reader, checkpoints).await }
    });
    let compacting = config.retention.map(|retention| {
        let compacting = compactor::run(Arc::clone(&api), retention);
        tokio::spawn(compacting)
    });
    tokio::spawn(scrub::watch_file(api.reader.clone()));
    if let Some(interval) = config.scrub_interval {
        let reader = api.reader.clone();
        let node = api.node.clone();
        let can_repair = move || node.status().others_form_majority;
        tokio::spawn(scrub::run(reader, interval, can_repair));
    }
    let routers =
        Routers { dashboard: dashboard::router(&api, config), ..Arc::clone(&api).routers() };
    let stop_reason = serve_all(config, routers, failed, ports, stopping.clone()).await;
    announcing.abort();
    lease_expiry.abort();
    if let Some(compacting) = compacting {
        compacting.abort();
    }
    if !api.node.can_continue(&api.reader) || *stopping.borrow() {
        api.node.begin_stop();
    }
    if let Some(traces) = &api.traces {
        traces.stop().await;
    }
    stop_reason
}

/// Runs the server as a witness.
async fn witness(
    config: &Config,
    monitoring: &Monitoring,
    stopping: watch::Receiver<bool>,
) -> Result<Option<StopReason>, ServeError> {
    let (startup, ports) = open_ports_early(config).await?;
    check_peer_ports(config)?;
    data_dir::claim(&config.data_dir, true)?;
    let metrics = monitoring.metrics.clone();
    let replica = replica_builder(config, monitoring).start_witness()?;
    if !joining::wait(config, &replica, &startup, stopping.clone()).await? {
        return Ok(None);
    }
    drop(startup);
    let members = config.initial_members.iter();
    let names = members.map(|member| (member.id, member.name.clone()));
    let witness = Arc::new(Witness { replica, names: names.collect(), metrics });
    tracing::info!(
        member = %format_args!("{:x}", config.id),
        replica = %config.id,
        "running as a witness, which votes but stores no data"
    );
    let stop_reason = witness_stopped(config, &witness.replica);
    let routers = Arc::clone(&witness).routers();
    let stop_reason = serve_all(config, routers, stop_reason, ports, stopping).await;
    let stopped = witness.replica.stop().await;
    Ok(stop_reason.or(stopped.err()))
}

/// Waits until a witness stops. The data directory is claimed again after each repair, because the
/// directory may have been deleted.
async fn witness_stopped<M: RawStateMachine>(
    config: &Config,
    replica: &Replica<M>,
) -> Option<StopReason> {
    let mut last_repair = replica.status().repair;
    loop {
        let is_repaired = |status: &Status| status.repair != last_repair && !replica.is_repairing();
        let status =
            wait_for_status(replica, |status| status.stopped.is_some() || is_repaired(status))
                .await;
        if let Some(reason) = replica.status().stopped {
            return Some(reason);
        }
        last_repair = status.repair;
        if let Err(error) = data_dir::claim(&config.data_dir, true) {
            tracing::warn!("{error}");
        }
    }
}

/// Creates the API for the currently open store.
fn api(
    config: &Config,
    monitoring: &Monitoring,
    replica: &Replica<Store>,
    reader: Reader,
    tokens: Tokens,
) -> Api {
    let metrics = monitoring.metrics.clone();
    let hub = Arc::new(Hub::new(reader.clone(), config.progress_interval));
    tokio::spawn({
        let hub = Arc::clone(&hub);
        async move { hub.run().await }
    });
    Api {
        hub,
        terminator: Terminator::default(),
        reader,
        node: Node::new(replica.clone(), config.max_request_bytes, Arc::clone(&metrics)),
        metrics,
        recorder: monitoring.recorder.clone(),
        traces: config.traces.as_ref().and_then(Traces::start),
        id: config.id,
        peer_tls: config.peer_tls.clone(),
        initial_attributes: initial_attributes(config),
        quota_bytes: config.quota_bytes,
        rejected_bytes: AtomicU64::new(0),
        max_message_bytes: config.max_message_bytes(),
        txn_ops_max: config.txn_ops_max,
        access: config.access.clone(),
        has_cert_auth: config.has_cert_auth,
        tokens,
        work: Arc::default(),
        bcrypt_cost: config.bcrypt_cost,
        backups: Arc::new(Semaphore::new(BACKUPS_MAX)),
    }
}

fn tokens(config: &Config) -> Result<Tokens, ServeError> {
    let dir = &config.data_dir;
    let ttl = config.auth_token_ttl;
    Ok(match &config.auth_token {
        AuthToken::Simple => Tokens::Simple(Simple::open(config.id, dir, ttl)?.into()),
        AuthToken::Jwt(args) => Tokens::Jwt(Jwt::new(args.clone())?.into()),
    })
}

fn request_timeout(config: &Config) -> Duration {
    REQUEST_TIMEOUT + 2 * config.election_timeout
}

fn replica_config(config: &Config) -> ReplicaConfig {
    let mut settings = ReplicaConfig::default();
    settings.stop_on_divergence = true;
    // As in etcd, a cluster may start with one member.
    settings.allow_growth_from_one = true;
    settings.self_healing = config.healing.self_healing;
    settings.repairs_per_day = config.healing.repairs_per_day;
    settings.timeout = request_timeout(config);
    settings.retained_entries = Some(config.snapshot_count);
    settings.retained_bytes = Some(RETAINED_BYTES);
    settings
}

fn replica_builder<M: RawStateMachine>(config: &Config, monitoring: &Monitoring) -> Builder<M> {
    let builder = monitoring.recorder.attach(Replica::builder(config.id));
    let builder = monitoring.metrics.attach(builder);
    let mut builder = joining::configure(config, replica_config(config), builder);
    builder = match &config.peer_tls {
        Some(tls) => builder.tls(tls.clone()),
        // As in etcd, a peer URL with `http://` is open.
        None => builder.allow_unauthenticated(),
    };
    let timing = Timing { heartbeat: config.heartbeat, election: config.election_timeout };
    for address in &config.peer_addresses {
        builder = builder.listen(dual_stack(*address));
    }
    builder.data_dir(&config.data_dir).state_dir(state_dir(&config.data_dir)).timing(timing)
}

fn initial_attributes(config: &Config) -> BTreeMap<u64, MemberAttributes> {
    let initial_members = config.initial_members.iter().filter(|_| !config.joins);
    let initial_members = initial_members.map(|member| MemberAttributes {
        id: member.id.0,
        name: member.name.clone(),
        ..MemberAttributes::default()
    });
    let own = MemberAttributes {
        id: config.id.0,
        name: config.name.clone(),
        client_urls: config.client_urls.clone(),
        token_key: None,
    };
    initial_members.chain([own]).map(|attributes| (attributes.id, attributes)).collect()
}

/// Serves until `stopping` is set or `failure` resolves. Returns the result of `failure` if it
/// resolved.
async fn serve_all(
    config: &Config,
    routers: Routers,
    failure: impl Future<Output = Option<StopReason>>,
    ports: Vec<Port>,
    mut stopping: watch::Receiver<bool>,
) -> Option<StopReason> {
    let stop_servers = CancellationToken::new();
    let mut servers = JoinSet::new();
    for (clients, services) in ports {
        let handler = routers.at(services, config);
        servers.spawn(http::serve(
            clients,
            handler,
            config.access.streams_max,
            stop_servers.clone(),
        ));
    }
    notify(NotifyState::Ready);
    let failure = tokio::select! {
        _ = stopping.wait_for(|stop| *stop) => None,
        reason = failure => reason,
    };
    tracing::info!("stopping");
    // Notify systemd only on a requested shutdown. After a failure, the member may repair itself
    // and keep running, but systemd would kill the process if it had reported that it was stopping.
    if *stopping.borrow() {
        notify(NotifyState::Stopping);
    }
    stop_servers.cancel();
    let finished = async { while servers.join_next().await.is_some() {} };
    if tokio::time::timeout(STOP_TIMEOUT, finished).await.is_err() {
        tracing::warn!("some requests were aborted at shutdown");
    }
    failure
}

/// Notifies systemd if the service has `Type=notify`. The server reports readiness to systemd even
/// while it waits for other members, because `systemctl start` would otherwise block until they
/// run.
pub(crate) fn notify(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!(%error, "cannot reach the service manager at NOTIFY_SOCKET");
    }
}

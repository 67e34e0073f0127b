//! A replica with its API, from start to stop.

mod announce;
mod archive;
mod compactor;
mod early;
mod error;
mod expected;
mod expiry;
pub mod lessor;
mod page;
mod parent;
mod process;
mod scrub;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use sd_notify::NotifyState;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::api::dispatch::Routers;
use crate::api::witness::Witness;
use crate::api::{Api, BACKUPS_MAX, Endings, Jwt, Simple, Tokens};
use crate::command::MemberAttributes;
use crate::config::{self, Address, AuthToken, Config, Content, ServeArgs, environment};
use crate::data_dir::{self, log_dir, store_file};
use crate::metrics::Metrics;
use crate::node::{self, Node};
use crate::port::connections::{self, Clients};
use crate::port::http;
use crate::port::listener::{Listener, listen};
use crate::port::tls::Handshakes;
use crate::store::Store;
use crate::traces::Traces;
use crate::views::Views;
use crate::watch::Hub;
use announce::announce;
use early::Early;
pub use error::ServeError;
use little_raft::config::Timing;
use little_raft::error::StopReason;
use little_raft::raw::RawStateMachine;
use little_raft::{Builder, Replica};

/// Time that requests under way get to finish when the server stops.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// Time that a proposal or read may take, in addition to two election timeouts. etcd gives up after the same time.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The size limit of the log that is retained for lagging members.
const RETAINED_BYTES: u64 = 64 << 20;

/// The clients of a port, and what they find there.
type Port = (Clients, Content);

/// Serves until a signal asks to stop, or the replica can't continue.
///
/// # Errors
/// If the server can't start, or fails later.
pub fn serve(args: &ServeArgs) -> Result<(), ServeError> {
    let Some(path) = &args.config_file else {
        start_logging(args);
        return serve_with(args);
    };
    let (args, warnings) = config::file::read(path)?;
    start_logging(&args);
    let path = path.display();
    tracing::info!(
        "the settings are those in {path}: other flags and environment variables don't count"
    );
    for warning in warnings {
        tracing::warn!("{path}: {warning}");
    }
    serve_with(&args)
}

fn serve_with(args: &ServeArgs) -> Result<(), ServeError> {
    let unused = args.unused.warnings()?;
    for warning in unused.into_iter().chain(environment::warnings(variables())) {
        tracing::warn!("{warning}");
    }
    process::serve_and_heal(args)
}

/// Returns the names of all environment variables. A name that isn't text is no setting.
fn variables() -> impl Iterator<Item = String> {
    std::env::vars_os().filter_map(|(name, _)| name.into_string().ok())
}

fn start_logging(args: &ServeArgs) {
    let subscriber = tracing_subscriber::fmt()
        .with_max_level(args.log_level)
        .with_writer(io::stderr)
        // If the log can't be written, the message about that can't be written either, and would panic.
        .log_internal_errors(false)
        .with_ansi(io::IsTerminal::is_terminal(&io::stderr()));
    // This fails in tests that have set a subscriber already. That one serves as well.
    drop(subscriber.try_init());
}

async fn run(config: Config, stopping: watch::Receiver<bool>) -> Result<(), ServeError> {
    if config.has_begun {
        let (id, dir) = (config.id, config.data_dir.display());
        tracing::info!(
            "{dir} has the data of member {id}, and decides which cluster that belongs to: flags that begin with --initial \
             count only for a new directory; to change the members or their peer URLs, use `little-raft member`"
        );
    }
    let mut open = config
        .peer_addresses
        .iter()
        .filter(|it| !it.ip().is_loopback());
    if let (true, Some(open)) = (config.trusts_everybody, open.next()) {
        tracing::warn!(
            "whoever reaches {open} can speak as a member, and destroy data: let only the members reach it, or give them \
             certificates (--peer-cert-file)"
        );
    }
    let places = connections::places(config.message_bytes_max());
    // The ports are opened first: a port in use is the most common mistake, and should leave no directory behind.
    let mut ports = Vec::new();
    for port in &config.client_ports {
        let listener = Listener::new(&port.address).await;
        let listener = listener.map_err(|source| ServeError::Listen {
            address: port.address.clone(),
            flag: port.flag,
            source,
        })?;
        let certificates = port.certificates.clone();
        let handshakes =
            certificates.map(|it| Handshakes::new(it, config.client_hosts(), port.is_open));
        let clients = connections::accept(listener, handshakes.transpose()?, places.clone());
        ports.push((clients, port.content));
    }
    // The replica opens these ports itself, once it has its directory.
    for address in &config.peer_addresses {
        listen(*address).map_err(|source| ServeError::Listen {
            address: Address::Tcp(*address),
            flag: "--listen-peer-urls",
            source,
        })?;
    }
    let ended = match config.is_witness {
        true => witness(&config, ports, stopping).await?,
        false => full(&config, ports, stopping).await?,
    };
    tracing::info!("stopped");
    match ended {
        None => Ok(()),
        // The operator asked for the removal, and a restart would change nothing. So this is no failure, as in etcd.
        Some(StopReason::Removed) => {
            tracing::warn!(
                "this replica was removed from its cluster for good; if `member list` still has it, start it again; a new \
                 member needs another --data-dir"
            );
            Ok(())
        }
        Some(StopReason::RoleMismatch) => Err(ServeError::RoleMismatch {
            is_witness: config.is_witness,
        }),
        Some(reason) => Err(ServeError::stopped(reason, &config.data_dir)),
    }
}

/// Serves as a replica with data.
async fn full(
    config: &Config,
    ports: Vec<Port>,
    stopping: watch::Receiver<bool>,
) -> Result<Option<StopReason>, ServeError> {
    data_dir::claim(&config.data_dir, false)?;
    let early = Early::begin();
    let ports = ports
        .into_iter()
        .map(|(clients, content)| (early.answer(clients), content));
    let ports = ports.collect();
    let store = Store::open_with_reserve(&store_file(&config.data_dir))?;
    // The start fetches the data of a store that was damaged or is gone.
    let api = start(config, store)?;
    drop(early);
    serve_api(config, api.into(), ports, stopping).await
}

async fn serve_api(
    config: &Config,
    api: Arc<Api>,
    ports: Vec<Port>,
    stopping: watch::Receiver<bool>,
) -> Result<Option<StopReason>, ServeError> {
    announce::note_names(config);
    let data_dir = config.data_dir.display();
    tracing::info!(id = %api.id, %data_dir, peers = ?config.peer_addresses, urls = ?config.client_urls, "serving clients");
    let announcing = announce(
        Arc::clone(&api),
        config.peer_url.clone(),
        config.peer_addresses.clone(),
    );
    let announcing = tokio::spawn(announcing);
    tokio::spawn({
        let (api, stopping) = (Arc::clone(&api), stopping.clone());
        async move {
            let status = || (api.node.status(), api.archive_status().behind_since);
            api.views.run(status, stopping).await;
        }
    });
    tokio::spawn({
        let (api, stopping) = (Arc::clone(&api), stopping.clone());
        async move { api.endings.follow(&api.node, stopping).await }
    });
    let ending_leases = tokio::spawn({
        let api = Arc::clone(&api);
        async move { lessor::run(&api.node, &api.reader).await }
    });
    let compacting = config.retention.map(|retention| {
        let compacting = compactor::run(Arc::clone(&api), retention);
        tokio::spawn(compacting)
    });
    if api.archiver.is_none() {
        tokio::spawn(archive::report_missing_url(Arc::clone(&api)));
    }
    tokio::spawn(scrub::watch_file(api.reader.clone()));
    if let Some(interval) = config.scrub_interval {
        tokio::spawn(scrub::run(api.reader.clone(), interval));
    }
    let routers = Routers {
        group: page::router(&api, config),
        ..Arc::clone(&api).routers()
    };
    let ended = serve_all(config, routers, ended(&api), ports, stopping).await;
    announcing.abort();
    ending_leases.abort();
    if let Some(compacting) = compacting {
        compacting.abort();
    }
    if let Some(archiver) = &api.archiver {
        tokio::task::block_in_place(|| archiver.stop());
    }
    // It may fail only now, when it writes what is left.
    let stopped = api.node.stop().await;
    if let Some(traces) = &api.traces {
        traces.stop().await;
    }
    // The store knows better than the replica why the replica had to stop.
    match api.reader.failure() {
        Some(error) => Err(error.into()),
        None => Ok(ended.or(stopped.err())),
    }
}

/// Waits until the replica has stopped or its store has failed, and returns the reason. The replica itself would
/// notice a failed store only at the next write.
async fn ended(api: &Api) -> StopReason {
    tokio::select! {
        reason = api.node.ended() => reason,
        error = api.reader.failed() => {
            tracing::error!(%error, "the store can't go on");
            StopReason::Machine(error.to_string().into())
        }
    }
}

/// Serves as a witness.
async fn witness(
    config: &Config,
    ports: Vec<Port>,
    stopping: watch::Receiver<bool>,
) -> Result<Option<StopReason>, ServeError> {
    data_dir::claim(&config.data_dir, true)?;
    let metrics = Metrics::new(config.id, config.has_extensive_metrics);
    expiry::watch(config, &metrics);
    let views = Views::new(config.id);
    let replica = group(config, &metrics, &views).start_witness()?;
    announce::note_names(config);
    let members = config.initial_members.iter();
    let names = members.map(|it| (it.id, it.name.clone()));
    let witness = Arc::new(Witness {
        replica,
        names: names.collect(),
        metrics,
        views: Arc::clone(&views),
    });
    tokio::spawn({
        let (witness, stopping) = (Arc::clone(&witness), stopping.clone());
        let status = move || (witness.replica.status(), None);
        async move { views.run(status, stopping).await }
    });
    tracing::info!(id = %config.id, "a witness: it votes, and has no data");
    let ended = node::ended(&witness.replica);
    let routers = Arc::clone(&witness).routers();
    let ended = serve_all(config, routers, ended, ports, stopping).await;
    let stopped = witness.replica.stop().await;
    Ok(ended.or(stopped.err()))
}

fn start(config: &Config, store: Store) -> Result<Api, ServeError> {
    let tokens = tokens(config)?;
    let reader = store.reader();
    let metrics = Metrics::new(config.id, config.has_extensive_metrics);
    expiry::watch(config, &metrics);
    metrics.add_store(reader.clone(), config.quota_bytes);
    let views = Views::new(config.id);
    let replica = archive::keep_log(config, group(config, &metrics, &views)).start_any({
        let mut store = Some(store);
        move || store.take().expect("it is opened once")
    })?;
    let archiver = archive::start(config, &replica)?;
    let hub = Arc::new(Hub::new(reader.clone(), config.progress_interval));
    tokio::spawn({
        let hub = Arc::clone(&hub);
        async move { hub.run().await }
    });
    Ok(Api {
        hub,
        archiver,
        unarchived_since: Mutex::default(),
        endings: Endings::default(),
        reader,
        node: Node::new(
            replica,
            config.request_bytes_max,
            Arc::clone(&metrics),
            Arc::clone(&views),
        ),
        metrics,
        views,
        traces: config.traces.as_ref().and_then(Traces::start),
        id: config.id,
        peer_tls: config.peer_tls.clone(),
        known: known(config),
        quota_bytes: config.quota_bytes,
        refused_bytes: AtomicU64::new(0),
        message_bytes_max: config.message_bytes_max(),
        txn_ops_max: config.txn_ops_max,
        access: config.access.clone(),
        certificates_name_users: config.certificates_name_users,
        tokens,
        work: Arc::default(),
        bcrypt_cost: config.bcrypt_cost,
        backups: Arc::new(Semaphore::new(BACKUPS_MAX)),
    })
}

fn tokens(config: &Config) -> Result<Tokens, ServeError> {
    let (dir, ttl) = (&config.data_dir, config.auth_token_ttl);
    Ok(match &config.auth_token {
        AuthToken::Simple => Tokens::Simple(Simple::open(config.id, dir, ttl)?.into()),
        AuthToken::Jwt(args) => Tokens::Jwt(Jwt::new(args.clone())?.into()),
    })
}

fn request_timeout(config: &Config) -> Duration {
    REQUEST_TIMEOUT + 2 * config.election_timeout
}

fn group<M: RawStateMachine>(
    config: &Config,
    metrics: &Arc<Metrics>,
    views: &Arc<Views>,
) -> Builder<M> {
    let (metrics, views) = (Arc::clone(metrics), Arc::clone(views));
    let initial_members = config.initial_members.iter();
    let witnesses = initial_members.clone().filter(|it| it.is_witness);
    // A replica that has begun finds the other members in its log.
    let members = initial_members.filter(|it| !config.has_begun || it.id == config.id);
    let members = members.map(|it| (it.id, &it.peer_address[..]));
    let mut builder = Replica::builder(config.id);
    if let Some(tls) = &config.peer_tls {
        builder = builder.tls(tls.clone());
    }
    let own = config.initial_members.iter().find(|it| it.id == config.id);
    let mut builder = match (&config.join_at, own) {
        (Some(member), Some(own)) if !config.has_begun => {
            builder.join([member]).address(&own.peer_address)
        }
        _ if config.joins || config.has_begun => builder
            .members(members)
            .bootstrap(|it| it.wait_to_be_added = true),
        _ => builder.members(members),
    };
    // The server exits if no member responds, and leaves retries to its service manager.
    builder = builder.bootstrap(|it| it.join_timeout = Duration::ZERO);
    if let Some(partition) = &config.partition {
        builder = builder.partition(partition);
    }
    if let Some(address) = &config.moved_to {
        builder = builder.address(address);
    }
    builder = match &config.healing {
        Some(healing) => builder.healing(healing.clone()),
        None => builder.heal(false),
    };
    if config.waits_for_all {
        builder = builder.bootstrap(|it| it.wait_for_all = true);
    }
    let timing = Timing {
        heartbeat: config.heartbeat,
        election: config.election_timeout,
    };
    for address in &config.peer_addresses {
        builder = builder.listen(address.to_string());
    }
    builder
        .bootstrap(|it| {
            it.witnesses.extend(witnesses.map(|it| it.id));
            it.token.clone_from(&config.token);
        })
        .data_dir(log_dir(&config.data_dir))
        .timing(timing)
        .options(|it| {
            it.retained_entries = Some(config.snapshot_count);
            it.retained_bytes = Some(RETAINED_BYTES);
            it.timeout = request_timeout(config);
        })
        .observer(move |event| {
            metrics.hear(event);
            views.hear(event);
        })
}

fn known(config: &Config) -> BTreeMap<u64, MemberAttributes> {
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
        archives: config.archive.is_some(),
    };
    initial_members.chain([own]).map(|it| (it.id, it)).collect()
}

/// Serves until `stopping` is set, or until the replica has stopped by itself. In the second case it returns the
/// reason.
async fn serve_all(
    config: &Config,
    routers: Routers,
    broken: impl Future<Output = StopReason>,
    ports: Vec<Port>,
    mut stopping: watch::Receiver<bool>,
) -> Option<StopReason> {
    let stop_servers = CancellationToken::new();
    let mut servers = JoinSet::new();
    for (clients, content) in ports {
        let router = routers.at(content, config);
        servers.spawn(http::serve(
            clients,
            router,
            config.access.calls_max,
            stop_servers.clone(),
        ));
    }
    notify(NotifyState::Ready);
    let failure = tokio::select! {
        _ = stopping.wait_for(|stop| *stop) => None,
        reason = broken => Some(reason),
    };
    tracing::info!("stopping");
    // After a failure the member may heal. systemd would end it if it had said that it stops.
    if failure.is_none() {
        notify(NotifyState::Stopping);
    }
    stop_servers.cancel();
    let finished = async { while servers.join_next().await.is_some() {} };
    if tokio::time::timeout(STOP_TIMEOUT, finished).await.is_err() {
        tracing::warn!("some requests were cut off");
    }
    failure
}

/// Tells systemd about this server, if that waits for it (`Type=notify`). A server without a leader is ready too: systemd
/// would end it while it waits for the others.
pub(crate) fn notify(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!(%error, "the service manager can't be reached at NOTIFY_SOCKET");
    }
}

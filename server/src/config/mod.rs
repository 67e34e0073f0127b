//! Configuration of `serve`. Flag names, units and environment variables follow etcd.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use littleraft::config::Tls;
use littleraft::membership::ReplicaId;
use littleraft_cli::times::seconds;
use littleraft_input::split_list;

mod access;
mod addresses;
mod advertised;
mod allowed_names;
mod auth_token;
mod auto_tls;
mod certificates;
mod certificates_in_use;
mod ciphers;
mod client_ports;
pub mod environment;
mod error;
mod etcd_flags;
pub(crate) mod file;
pub mod go_flags;
mod healing;
mod initial_members;
mod limits;
mod peer_certificates;
mod recorded;
mod retention;
mod traces;
mod urls;

pub use access::{Access, AccessArgs, AllowList};
pub(crate) use addresses::{is_same, is_same_endpoint};
pub use allowed_names::AllowedNames;
pub(crate) use allowed_names::common_name;
use auth_token::auth_token;
pub use auth_token::{AuthToken, JwtArgs};
pub use certificates::{Certificates, ClientCertificateArgs};
pub use certificates_in_use::CertificateSource;
pub use ciphers::{CipherArgs, TlsVersion};
pub use client_ports::{ClientPort, PortServices};
pub use error::ConfigError;
pub use etcd_flags::EtcdFlags;
pub use healing::RepairArgs;
pub(crate) use initial_members::{DEFAULT_TOKEN, names, next_replica_id, replica_id};
pub use initial_members::{InitialMember, MemberArgs};
pub use peer_certificates::PeerCertificateArgs;
pub use retention::{CompactionMode, Retention};
pub use traces::{TraceArgs, TraceConfig};
pub use urls::Address;
pub(crate) use urls::{authority, parse, single_url};
use urls::{resolve, socket, url_list};

/// Start a cluster member.
#[derive(Args, Clone, Debug)]
#[command(mut_args = go_flags::with_go_boolean)]
pub struct ServeArgs {
    /// YAML configuration file whose keys are the names of these flags [default: none]. If set,
    /// other flags and environment variables are ignored.
    #[arg(long, help_heading = "Member")]
    pub config_file: Option<PathBuf>,
    /// The member's name and initial cluster.
    #[command(flatten, next_help_heading = "Member")]
    pub member: MemberArgs,
    /// Path to the data directory [default: NAME.little-raft]
    #[arg(long, help_heading = "Member")]
    pub data_dir: Option<PathBuf>,
    /// Comma-separated URLs to listen on for client traffic. Use unix://PATH for a Unix domain
    /// socket.
    #[arg(long, default_value = "http://localhost:2379", help_heading = "Client API")]
    pub listen_client_urls: String,
    /// URLs to listen on for HTTP client traffic [default: none]. If set, --listen-client-urls
    /// serve only gRPC.
    #[arg(long, help_heading = "Client API")]
    pub listen_client_http_urls: Option<String>,
    /// Client URLs to advertise to the cluster [default: same as --listen-client-urls]
    #[arg(long, help_heading = "Client API")]
    pub advertise_client_urls: Option<String>,
    /// Additional URLs that serve only /metrics and /health [default: none]. Both endpoints are
    /// also served on --listen-client-urls.
    #[arg(long, help_heading = "Monitoring")]
    pub listen_metrics_urls: Option<String>,
    /// URLs to serve the web dashboard on, such as http://localhost:8080 [default: none]. Requires
    /// a login if authentication is enabled.
    #[arg(long, help_heading = "Monitoring")]
    pub listen_dashboard_urls: Option<String>,
    /// Level of detail for metrics; extensive adds gRPC latency histograms.
    #[arg(long, value_enum, default_value = "basic", help_heading = "Monitoring")]
    pub metrics: MetricsDetail,
    /// Distributed tracing.
    #[command(flatten, next_help_heading = "Tracing")]
    pub traces: TraceArgs,
    /// The certificates for https:// client URLs.
    #[command(flatten, next_help_heading = "Client TLS")]
    pub client_certificates: ClientCertificateArgs,
    /// Access restrictions for the client ports.
    #[command(flatten, next_help_heading = "Client API")]
    pub access: AccessArgs,
    /// Comma-separated URLs to listen on for peer traffic.
    #[arg(long, default_value = "http://localhost:2380", help_heading = "Clustering")]
    pub listen_peer_urls: String,
    /// The certificates for https:// peer URLs.
    #[command(flatten, next_help_heading = "Peer TLS")]
    pub peer_certificates: PeerCertificateArgs,
    /// TLS versions and cipher suites.
    #[command(flatten, next_help_heading = "TLS")]
    pub ciphers: CipherArgs,
    /// Whether to bootstrap a new cluster once all members of --initial-cluster are running, or to
    /// join an existing one after `member add`.
    #[arg(long, value_enum, default_value = "new", help_heading = "Clustering")]
    pub initial_cluster_state: ClusterState,
    /// Peer URL of any member of a running cluster to join on first start. Replaces
    /// --initial-cluster. With authentication, run `member add` first.
    #[arg(long, help_heading = "Clustering")]
    pub join: Option<String>,
    /// New peer URL of this member, if it has moved. Also record it with `member update`, or the
    /// member cannot rejoin after a loss of data.
    #[arg(long, help_heading = "Clustering")]
    pub advertise_peer_url: Option<String>,
    /// Comma-separated names of the initial members that are witnesses [default: none]; must be the
    /// same on all initial members
    #[arg(long, help_heading = "Clustering")]
    pub initial_witnesses: Option<String>,
    /// Run as a witness, which votes but stores no data. Two full members and a witness tolerate
    /// the loss of any one of them.
    #[arg(long, default_value_t = false, help_heading = "Member")]
    pub witness: bool,
    /// Interval between leader heartbeats, in milliseconds.
    #[arg(
        long,
        default_value_t = 50,
        value_parser = clap::value_parser!(u64).range(1..=60_000),
        help_heading = "Clustering"
    )]
    pub heartbeat_interval: u64,
    /// Time without contact from a leader before starting an election, in milliseconds.
    #[arg(
        long,
        default_value_t = 400,
        value_parser = clap::value_parser!(u64).range(10..=600_000),
        help_heading = "Clustering"
    )]
    pub election_timeout: u64,
    /// Number of log entries to retain when the log is compacted, up to 64 MiB in total.
    #[arg(long, default_value_t = 10_000, help_heading = "Storage")]
    pub snapshot_count: u64,
    /// Store size in bytes at which writes are rejected; 0 means 2 GiB.
    #[arg(long, default_value_t = 0, allow_negative_numbers = true, help_heading = "Storage")]
    pub quota_backend_bytes: i64,
    /// How to interpret --auto-compaction-retention: periodic for a duration, revision for a number
    /// of revisions.
    #[arg(long, value_enum, default_value = "periodic", help_heading = "Storage")]
    pub auto_compaction_mode: CompactionMode,
    /// Amount of key history to retain, such as 30m, or 12 for twelve hours; 0 disables automatic
    /// compaction.
    #[arg(long, default_value = "0", help_heading = "Storage")]
    pub auto_compaction_retention: String,
    /// Checkpoint the remaining TTL of leases, so that they expire despite leader changes.
    #[arg(long, default_value_t = false, help_heading = "Storage")]
    pub experimental_enable_lease_checkpoint: bool,
    /// Seconds between the checkpoints of a lease, if they are enabled.
    #[arg(
        long,
        default_value_t = 300,
        value_parser = clap::value_parser!(u32).range(1..),
        hide = true
    )]
    pub lease_checkpoint_interval: u32,
    /// Maximum request size in bytes, up to 16 MiB.
    #[arg(long, default_value_t = limits::REQUEST_BYTES, help_heading = "Client API")]
    pub max_request_bytes: u64,
    /// Maximum number of operations in a transaction.
    #[arg(long, default_value_t = 128, help_heading = "Client API")]
    pub max_txn_ops: u32,
    /// Type of authentication token: simple, or jwt for tokens that other services can verify.
    /// Example: jwt,sign-method=RS256,priv-key=FILE,pub-key=FILE,ttl=5m
    #[arg(
        long,
        default_value = "simple",
        value_parser = auth_token,
        help_heading = "Authentication"
    )]
    pub auth_token: AuthToken,
    /// Lifetime of a simple token after its last use, in seconds.
    #[arg(long, default_value_t = limits::TOKEN_SECONDS, help_heading = "Authentication")]
    pub auth_token_ttl: u64,
    /// bcrypt cost factor for password hashing; each increment doubles the work.
    #[arg(
        long,
        default_value_t = 10,
        value_parser = clap::value_parser!(u32).range(4..=31),
        help_heading = "Authentication"
    )]
    pub bcrypt_cost: u32,
    /// Interval between progress notifications for idle watches that request them; at least 100ms.
    #[arg(long, default_value = "10m", value_parser = seconds, help_heading = "Client API")]
    pub watch_progress_notify_interval: Duration,
    /// Alias for --watch-progress-notify-interval, as named in etcd 3.5.
    #[arg(long, hide = true, value_parser = seconds)]
    pub experimental_watch_progress_notify_interval: Option<Duration>,
    /// Self-healing options.
    #[command(flatten, next_help_heading = "Self-healing")]
    pub healing: RepairArgs,
    /// Log level: error, warn, info, debug or trace.
    #[arg(long, default_value = "info", value_parser = log_level, help_heading = "Monitoring")]
    pub log_level: tracing::Level,
    /// Exit when standard input is closed, so that the server does not outlive its parent process.
    #[arg(long, default_value_t = false, hide = true)]
    pub exit_with_stdin: bool,
    /// etcd flags that are accepted but have no effect.
    #[command(flatten)]
    pub unused: EtcdFlags,
}

impl ServeArgs {
    fn joins(&self) -> bool {
        self.join.is_some() || self.initial_cluster_state == ClusterState::Existing
    }
}

/// Parses a log level. etcd's `dpanic`, `panic` and `fatal` levels are treated as `error`.
fn log_level(text: &str) -> Result<tracing::Level, String> {
    match text {
        "dpanic" | "panic" | "fatal" => Ok(tracing::Level::ERROR),
        _ => text.parse().map_err(|_| "expected error, warn, info, debug or trace".into()),
    }
}

/// The value of `--initial-cluster-state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ClusterState {
    /// Bootstrap a new cluster.
    New,
    /// Join an existing cluster.
    Existing,
}

/// The level of detail for metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum MetricsDetail {
    /// Counters, sizes and internal latencies.
    Basic,
    /// Basic metrics plus gRPC request latencies.
    Extensive,
}

/// The validated server configuration.
#[derive(Clone, Debug)]
pub struct Config {
    /// This member's ID.
    pub id: ReplicaId,
    /// This member's name.
    pub name: String,
    /// This member's peer URL.
    pub peer_url: String,
    /// The `host:port` that this member advertises to its peers.
    pub peer_address: String,
    /// Whether the data directory is already initialized. If so, it determines the member's
    /// identity and cluster, and the `--initial-*` flags do not change them.
    pub is_initialized: bool,
    /// Whether this member joins an existing cluster instead of bootstrapping one.
    pub joins: bool,
    /// The `host:port` of the member to contact when joining on first start.
    pub join_at: Option<String>,
    /// Whether a cluster with another token has confirmed that it lists this member.
    pub is_listed: bool,
    /// Whether this member is a witness, which votes but stores no data.
    pub is_witness: bool,
    /// The initial members, sorted by ID. For a joining or already initialized member, these are
    /// the members named in its flags plus the member itself.
    pub initial_members: Vec<InitialMember>,
    /// The data directory.
    pub data_dir: PathBuf,
    /// The self-healing flags.
    pub healing: RepairArgs,
    /// The interval between scrubs of the store, or `None` if scrubbing is disabled.
    pub scrub_interval: Option<Duration>,
    /// The interval between the checkpoints of a lease, or `None` if they are disabled.
    pub lease_checkpoints: Option<Duration>,
    /// The cluster token.
    pub token: String,
    /// The ports on which the server listens for clients.
    pub client_ports: Vec<ClientPort>,
    /// Access restrictions for the client ports.
    pub access: Access,
    /// Whether the common name in a client certificate is used as the user name.
    pub has_cert_auth: bool,
    /// Whether request latencies are recorded.
    pub has_extensive_metrics: bool,
    /// The tracing configuration, if tracing is enabled.
    pub traces: Option<TraceConfig>,
    /// The client URLs advertised to the cluster.
    pub client_urls: Vec<String>,
    /// The addresses on which the server listens for peers.
    pub peer_addresses: Vec<SocketAddr>,
    /// The TLS configuration for peer traffic, if enabled.
    pub peer_tls: Option<Tls>,
    /// The certificates of all ports.
    pub certificates_in_use: Vec<CertificateSource>,
    /// Whether the peer port is unauthenticated, so that any client can impersonate a member.
    pub is_peer_port_unauthenticated: bool,
    /// The heartbeat interval.
    pub heartbeat: Duration,
    /// The election timeout.
    pub election_timeout: Duration,
    /// The number of log entries to retain.
    pub snapshot_count: u64,
    /// The store size in bytes at which writes are rejected.
    pub quota_bytes: u64,
    /// The history retained by automatic compaction, or `None` if it is disabled.
    pub retention: Option<Retention>,
    /// The maximum request size in bytes.
    pub max_request_bytes: usize,
    /// The maximum number of operations in a transaction.
    pub txn_ops_max: usize,
    /// The type of authentication token.
    pub auth_token: AuthToken,
    /// The lifetime of a simple token after its last use.
    pub auth_token_ttl: Duration,
    /// The bcrypt cost factor.
    pub bcrypt_cost: u32,
    /// The interval between progress notifications for idle watches.
    pub progress_interval: Duration,
}

impl Config {
    /// Validates the arguments and builds the configuration.
    ///
    /// # Errors
    ///
    /// Returns an error if a flag is invalid or conflicts with another flag.
    pub fn new(args: &ServeArgs) -> Result<Self, ConfigError> {
        check_timing(args)?;
        args.client_certificates.check()?;
        let data_dir = args.data_dir.clone();
        let data_dir = data_dir.unwrap_or_else(|| args.member.default_data_dir());
        let recorded = recorded::find_member(args, &data_dir)?;
        let (own, mut initial_members) = match &recorded {
            Some(recorded) => args.member.recorded(recorded)?,
            None => args.member.initial_members()?,
        };
        let joins = args.joins();
        let is_initialized = recorded.is_some();
        if !is_initialized && !joins {
            name_witnesses(args, &mut initial_members)?;
        }
        let listen_urls = url_list("--listen-peer-urls", &args.listen_peer_urls)?;
        let cipher_suites = args.ciphers.suites()?;
        let peer_tls = peer_tls(listen_urls[0], args, &cipher_suites)?;
        let new_members: &[InitialMember] = if is_initialized { &[] } else { &initial_members };
        check_schemes(&listen_urls, new_members)?;
        let client_ports = client_ports::from_args(args, &data_dir, &cipher_suites)?;
        let peer_certificates = peer_tls.as_ref().map(|_| &args.peer_certificates);
        let advertised = args.advertise_client_urls.as_ref().unwrap_or(&args.listen_client_urls);
        let advertised = url_list("--advertise-client-urls", advertised)?
            .into_iter()
            .map(|url| match socket(url) {
                Some(_) => Ok(url.into()),
                None => Ok(advertised::url(parse("--advertise-client-urls", url)?, &own)),
            })
            .collect::<Result<_, _>>()?;
        if !is_initialized && joins && args.join.is_none() && initial_members.len() == 1 {
            return Err(ConfigError::NoClusterToJoin);
        }
        let moved_to = address_in("--advertise-peer-url", args.advertise_peer_url.as_ref())?;
        Ok(Self {
            id: own.id,
            name: own.name,
            peer_url: own.peer_url,
            peer_address: moved_to.unwrap_or(own.peer_address),
            is_initialized,
            joins,
            join_at: address_in("--join", args.join.as_ref())?,
            is_listed: false,
            is_witness: args.witness,
            initial_members,
            data_dir,
            healing: args.healing.clone(),
            scrub_interval: args.healing.scrub_interval(),
            lease_checkpoints: (args.experimental_enable_lease_checkpoint
                || args.unused.checkpoints_leases)
                .then(|| Duration::from_secs(args.lease_checkpoint_interval.into())),
            token: args.member.initial_cluster_token.clone(),
            certificates_in_use: certificates_in_use::sources(&client_ports, peer_certificates),
            client_ports,
            access: args.access.access(),
            has_cert_auth: args.client_certificates.client_cert_auth,
            has_extensive_metrics: args.metrics == MetricsDetail::Extensive,
            traces: args.traces.config(),
            client_urls: advertised,
            peer_addresses: peer_addresses(&listen_urls)?,
            is_peer_port_unauthenticated: peer_tls.is_none()
                || args.peer_certificates.peer_cert_file.is_none(),
            peer_tls,
            heartbeat: Duration::from_millis(args.heartbeat_interval),
            election_timeout: Duration::from_millis(args.election_timeout),
            snapshot_count: args.snapshot_count,
            quota_bytes: limits::quota(args.quota_backend_bytes),
            retention: retention::retention(
                args.auto_compaction_mode,
                &args.auto_compaction_retention,
            )?,
            max_request_bytes: limits::max_request_bytes(args.max_request_bytes),
            txn_ops_max: args.max_txn_ops as usize,
            auth_token: args.auth_token.clone(),
            auth_token_ttl: limits::auth_token_ttl(args.auth_token_ttl),
            bcrypt_cost: args.bcrypt_cost,
            progress_interval: limits::progress_interval(args),
        })
    }

    /// Returns the host names and addresses advertised to clients.
    pub(crate) fn client_hosts(&self) -> Vec<String> {
        let urls = self.client_urls.iter();
        let hosts = urls.filter_map(|url| parse("--advertise-client-urls", url).ok());
        let hosts = hosts.map(|url| url.host().trim_matches(['[', ']']).to_owned());
        hosts.chain(["localhost".into()]).collect()
    }
}

/// Returns the peer TLS configuration if the peer URL uses TLS.
fn peer_tls(
    listen_url: &str,
    args: &ServeArgs,
    cipher_suites: &[u16],
) -> Result<Option<Tls>, ConfigError> {
    let flag = "--listen-peer-urls";
    args.peer_certificates.check()?;
    let tls = args.peer_certificates.tls(cipher_suites);
    match (parse(flag, listen_url)?.is_tls, tls) {
        (true, None) => Err(ConfigError::NoCertificate {
            flag,
            url: listen_url.into(),
            wanted: "--peer-cert-file, --peer-key-file and --peer-trusted-ca-file, or \
                     --peer-auto-tls",
        }),
        (false, Some(_)) => {
            tracing::warn!("{flag}: {listen_url} does not use TLS; use https:// to enable it");
            Ok(None)
        }
        (_, tls) => Ok(tls),
    }
}

fn peer_addresses(listen_urls: &[&str]) -> Result<Vec<SocketAddr>, ConfigError> {
    let flag = "--listen-peer-urls";
    let resolved = listen_urls.iter().map(|url| resolve(flag, authority(flag, url)?));
    // Several URLs may resolve to the same address, which can be bound only once.
    let mut addresses = Vec::new();
    for address in resolved {
        let address = address?;
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    Ok(addresses)
}

/// Checks that either all peer URLs use TLS or none do.
fn check_schemes(listen_urls: &[&str], members: &[InitialMember]) -> Result<(), ConfigError> {
    let is_tls = |url: &str| url.trim().to_ascii_lowercase().starts_with("https://");
    let members = members.iter().map(|member| &member.peer_url[..]);
    let mut all = listen_urls.iter().copied().chain(members);
    match all.find(|url| is_tls(url) != is_tls(listen_urls[0])) {
        None => Ok(()),
        Some(other) => {
            Err(ConfigError::SchemeMismatch { listens: listen_urls[0].into(), other: other.into() })
        }
    }
}

fn check_timing(args: &ServeArgs) -> Result<(), ConfigError> {
    let heartbeat = args.heartbeat_interval;
    let election = args.election_timeout;
    if election < 5 * heartbeat {
        return Err(ConfigError::Timing { heartbeat, election });
    }
    Ok(())
}

/// Returns the `host:port` in a peer URL.
fn address_in(flag: &'static str, url: Option<&String>) -> Result<Option<String>, ConfigError> {
    let address = url.map(|url| authority(flag, url)).transpose()?;
    Ok(address.map(str::to_owned))
}

/// Marks the witnesses among the initial members. Fails if `--initial-witnesses` and `--witness`
/// disagree about this member.
fn name_witnesses(
    args: &ServeArgs,
    initial_members: &mut [InitialMember],
) -> Result<(), ConfigError> {
    for name in args.initial_witnesses.iter().flat_map(|list| split_list(list)) {
        match initial_members.iter_mut().find(|member| member.name == name) {
            Some(member) => member.is_witness = true,
            None => {
                let name = name.into();
                let names = names(initial_members);
                return Err(ConfigError::UnknownWitness { name, names });
            }
        }
    }
    if initial_members.iter().all(|member| member.is_witness) {
        return Err(ConfigError::NoEligibleLeader);
    }
    let name = args.member.name.clone();
    let own = initial_members.iter().find(|member| member.name == name);
    match own.map(|own| (own.is_witness, args.witness)) {
        Some((true, false)) => Err(ConfigError::IsWitness { name }),
        Some((false, true)) => Err(ConfigError::NotAWitness { name }),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;

//! The settings of `serve`. Names, units and environment variables are etcd's.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use little_raft::cluster::ReplicaId;
use little_raft::config::HealingOptions;
use little_raft::config::{Timing, Tls};
use little_raft::internals::Partition;
use little_raft::storage::Identity;
use little_raft_archive::args::WriteArgs;
use little_raft_archive::{Archive, Settings};
use little_raft_cli::times::seconds;

mod access;
mod advertised;
mod allowed_names;
mod auth_token;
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
mod retention;
mod spelling;
mod traces;
mod urls;

use crate::data_dir::recorded;
pub use access::{Access, AccessArgs, AllowList};
pub use allowed_names::AllowedNames;
pub(crate) use allowed_names::common_name;
use auth_token::auth_token;
pub use auth_token::{AuthToken, JwtArgs};
pub use certificates::{Certificates, ClientCertificateArgs};
pub use certificates_in_use::CertificateSource;
pub use ciphers::{CipherArgs, TlsVersion};
pub use client_ports::{ClientPort, Content};
pub use error::ConfigError;
pub use etcd_flags::EtcdFlags;
pub use healing::HealingArgs;
pub use initial_members::{InitialMember, MemberArgs};
pub(crate) use initial_members::{names, replica_id};
pub use peer_certificates::PeerCertificateArgs;
pub use retention::{CompactionMode, Retention};
pub(crate) use spelling::{is_same, is_same_place};
pub use traces::{TraceArgs, TraceConfig};
pub use urls::Address;
pub(crate) use urls::{authority, listed, parse, single};
use urls::{resolve, several, socket};

/// Start a replica.
#[derive(Args, Clone, Debug)]
pub struct ServeArgs {
    /// YAML file with all settings, which have the names of these flags [default: none]. Other flags and variables don't count then.
    #[arg(long)]
    pub config_file: Option<PathBuf>,
    /// The replica's name and its cluster.
    #[command(flatten)]
    pub member: MemberArgs,
    /// Directory of the replica's data [default: NAME.little-raft]
    #[arg(long)]
    pub data_dir: Option<PathBuf>,
    /// URLs to listen on for clients, separated by commas. unix://PATH stands for a socket in the file system.
    #[arg(long, default_value = "http://localhost:2379")]
    pub listen_client_urls: String,
    /// URLs to listen on for clients of HTTP [default: none]. With them, --listen-client-urls have only gRPC.
    #[arg(long)]
    pub listen_client_http_urls: Option<String>,
    /// Client URLs to publish to the cluster [default: those of --listen-client-urls]
    #[arg(long)]
    pub advertise_client_urls: Option<String>,
    /// More URLs with only the pages /metrics and /health [default: none]. --listen-client-urls have them, too.
    #[arg(long)]
    pub listen_metrics_urls: Option<String>,
    /// URLs of a page for browsers that shows the group, like http://localhost:8080 [default: none]. It asks for a user if the cluster
    /// has users.
    #[arg(long)]
    pub listen_page_urls: Option<String>,
    /// Metrics to keep: extensive also times the calls of clients.
    #[arg(long, value_enum, default_value = "basic")]
    pub metrics: MetricsDetail,
    /// Where traces go.
    #[command(flatten)]
    pub traces: TraceArgs,
    /// The certificates for https:// client URLs.
    #[command(flatten)]
    pub client_certificates: ClientCertificateArgs,
    /// The restrictions of the client ports.
    #[command(flatten)]
    pub access: AccessArgs,
    /// URLs to listen on for peers, separated by commas.
    #[arg(long, default_value = "http://localhost:2380")]
    pub listen_peer_urls: String,
    /// The certificates for https:// peer URLs.
    #[command(flatten)]
    pub peer_certificates: PeerCertificateArgs,
    /// The versions of TLS and the cipher suites.
    #[command(flatten)]
    pub ciphers: CipherArgs,
    /// new: the members in --initial-cluster bootstrap a cluster; existing: this replica joins a running cluster, or did
    /// so earlier.
    #[arg(long, value_enum, default_value = "new")]
    pub initial_cluster_state: ClusterState,
    /// Peer URL of any member of a running cluster, which accepts this replica at its first start. --initial-cluster is not
    /// needed then.
    #[arg(long)]
    pub join: Option<String>,
    /// Peer URL at which the others reach this replica now, if it has moved. The cluster notices, and records it.
    #[arg(long)]
    pub advertise_peer_url: Option<String>,
    /// Initial members that are witnesses, as name,name [default: none]; the same on all initial members
    #[arg(long)]
    pub initial_witnesses: Option<String>,
    /// Start a witness, which votes but has no data. Two replicas and a witness survive the loss of any one of them.
    #[arg(long)]
    pub witness: bool,
    /// Milliseconds between a leader's heartbeats.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u64).range(1..=60_000))]
    pub heartbeat_interval: u64,
    /// Milliseconds without a leader before an election.
    #[arg(long, default_value_t = 400, value_parser = clap::value_parser!(u64).range(10..=600_000))]
    pub election_timeout: u64,
    /// Log entries to keep before the log is cut; fewer if they have more than 64 MiB.
    #[arg(long, default_value_t = 10_000)]
    pub snapshot_count: u64,
    /// Size of the store in bytes at which writes are refused; 0 stands for 2 GiB.
    #[arg(long, default_value_t = 0, allow_negative_numbers = true)]
    pub quota_backend_bytes: i64,
    /// Unit of --auto-compaction-retention: periodic for time, revision for a number of revisions.
    #[arg(long, value_enum, default_value = "periodic")]
    pub auto_compaction_mode: CompactionMode,
    /// Part of the history to keep, like 30m, or 12 for twelve hours; 0 keeps all of it.
    #[arg(long, default_value = "0")]
    pub auto_compaction_retention: String,
    /// Largest request in bytes; at most 16 MiB.
    #[arg(long, default_value_t = limits::REQUEST_BYTES)]
    pub max_request_bytes: u64,
    /// Most operations in a transaction.
    #[arg(long, default_value_t = 128)]
    pub max_txn_ops: u32,
    /// Tokens that users get for their password: simple ones, or signed ones for other programs, as
    /// jwt,sign-method=RS256,priv-key=FILE,pub-key=FILE,ttl=5m
    #[arg(long, default_value = "simple", value_parser = auth_token)]
    pub auth_token: AuthToken,
    /// Seconds for which a simple token counts after its last use.
    #[arg(long, default_value_t = limits::TOKEN_SECONDS)]
    pub auth_token_ttl: u64,
    /// Cost of hashing a password, and of guessing it; each step doubles it.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(4..=31))]
    pub bcrypt_cost: u32,
    /// Time after which an idle watch hears that nothing has happened, if its client asks for that; at least 100ms.
    #[arg(long, default_value = "10m", value_parser = seconds)]
    pub watch_progress_notify_interval: Duration,
    /// The name of that flag in etcd 3.5.
    #[arg(long, hide = true, value_parser = seconds)]
    pub experimental_watch_progress_notify_interval: Option<Duration>,
    /// How the member heals.
    #[command(flatten)]
    pub healing: HealingArgs,
    /// The archive, from which any moment can be restored.
    #[command(flatten)]
    pub archive: WriteArgs,
    /// Log level: error, warn, info, debug or trace.
    #[arg(long, default_value = "info", value_parser = log_level)]
    pub log_level: tracing::Level,
    /// Exit when standard input ends: for a parent process that must not leave the server behind.
    #[arg(long, hide = true)]
    pub exit_with_stdin: bool,
    /// etcd's flags that mean nothing here.
    #[command(flatten)]
    pub unused: EtcdFlags,
}

impl ServeArgs {
    fn joins(&self) -> bool {
        self.join.is_some() || self.initial_cluster_state == ClusterState::Existing
    }

    /// Whether these flags can start an empty directory in place of this member. A member that has begun needs none of them, so they
    /// may be gone. They would then describe a new cluster of one.
    fn is_first_start_of(&self, former: &Identity) -> bool {
        let described = self.member.initial_members();
        described.is_ok_and(|(own, all)| {
            let has_others = self.join.is_some() || all.len() > 1;
            has_others && (self.joins() || own.id == former.replica)
        })
    }
}

/// Reads a log level. etcd has more names for the gravest one.
fn log_level(text: &str) -> Result<tracing::Level, String> {
    match text {
        "dpanic" | "panic" | "fatal" => Ok(tracing::Level::ERROR),
        _ => text
            .parse()
            .map_err(|_| "it is error, warn, info, debug or trace".into()),
    }
}

/// Whether the cluster is new or exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ClusterState {
    /// The initial members create the cluster.
    New,
    /// The cluster exists already.
    Existing,
}

/// The metrics to keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum MetricsDetail {
    /// Counts, sizes, and times of the replica's own work.
    Basic,
    /// Also the time of each call.
    Extensive,
}

/// Checked settings.
#[derive(Clone, Debug)]
pub struct Config {
    /// This replica's id.
    pub id: ReplicaId,
    /// This replica's name.
    pub name: String,
    /// This replica's peer URL.
    pub peer_url: String,
    /// Whether this replica has started in its data directory before. Then that directory decides who it is and in which
    /// cluster, whatever the flags say that begin with --initial.
    pub has_begun: bool,
    /// The member that has lived in the data directory, by its mark.
    pub former_id: Option<ReplicaId>,
    /// Whether this replica joins an existing cluster, now or earlier, instead of bootstrapping one.
    pub joins: bool,
    /// The `host:port` of the member that accepts this replica at its first start.
    pub join_at: Option<String>,
    /// The `host:port` at which the others reach this replica, if it has moved.
    pub moved_to: Option<String>,
    /// Whether this replica is a witness, which votes but has no data.
    pub is_witness: bool,
    /// All initial members, in the order of their ids. If this replica joins or has begun, these are the members named in its
    /// flags, and itself.
    pub initial_members: Vec<InitialMember>,
    /// The data directory.
    pub data_dir: PathBuf,
    /// How this member repairs itself.
    pub healing: HealingOptions,
    /// The time between two passes over the store, if there are any.
    pub scrub_interval: Option<Duration>,
    /// The archive and how it is written, if there is one. A witness has none.
    pub archive: Option<(Archive, Settings)>,
    /// Whether an empty initial member waits for all the others.
    pub waits_for_all: bool,
    /// The cluster's token.
    pub token: String,
    /// The ports where the server listens for clients.
    pub client_ports: Vec<ClientPort>,
    /// The restrictions of these ports.
    pub access: Access,
    /// Whether the common name in a client's certificate stands for a user.
    pub certificates_name_users: bool,
    /// Whether calls are timed.
    pub has_extensive_metrics: bool,
    /// Where traces go, if they are wanted.
    pub traces: Option<TraceConfig>,
    /// The client URLs published to the cluster.
    pub client_urls: Vec<String>,
    /// The addresses where the replica listens for peers.
    pub peer_addresses: Vec<SocketAddr>,
    /// The certificates, if the members speak TLS with each other.
    pub peer_tls: Option<Tls>,
    /// The certificates of all ports.
    pub certificates_in_use: Vec<CertificateSource>,
    /// Whether whoever reaches the peer port can speak as a member.
    pub trusts_everybody: bool,
    /// The time between heartbeats.
    pub heartbeat: Duration,
    /// The time without a leader before an election.
    pub election_timeout: Duration,
    /// The number of log entries to keep.
    pub snapshot_count: u64,
    /// The size of the store in bytes at which writes are refused.
    pub quota_bytes: u64,
    /// The part of the history that automatic compaction keeps, if there is one.
    pub retention: Option<Retention>,
    /// The largest request in bytes.
    pub request_bytes_max: usize,
    /// The most operations in a transaction.
    pub txn_ops_max: usize,
    /// The kind of tokens that users get.
    pub auth_token: AuthToken,
    /// The time for which a simple token counts after its last use.
    pub auth_token_ttl: Duration,
    /// The cost of hashing a password; each step doubles it.
    pub bcrypt_cost: u32,
    /// The time after which an idle watch hears that nothing has happened.
    pub progress_interval: Duration,
    /// The partition by which the parent process can cut this replica off, in a demonstration.
    pub partition: Option<Partition>,
}

impl Config {
    /// Checks settings against each other.
    ///
    /// # Errors
    /// If a setting can't be used; the error says which and why.
    pub fn new(args: &ServeArgs) -> Result<Self, ConfigError> {
        check_timing(args)?;
        let data_dir = args.data_dir.clone();
        let data_dir = data_dir.unwrap_or_else(|| args.member.default_data_dir());
        let former = args.healing.former_member(&data_dir);
        let former = former.map_err(|error| ConfigError::NoVolume(error.to_string()))?;
        let former_id = former.as_ref().map(|identity| identity.replica);
        let recorded = recorded(&data_dir).or(former.filter(|identity| !args.is_first_start_of(identity)));
        let (own, mut initial_members) = match &recorded {
            Some(identity) => args.member.recorded(identity)?,
            None => args.member.initial_members()?,
        };
        let joins = match &recorded {
            Some(identity) => identity.initial_members.is_empty(),
            None => args.joins(),
        };
        let has_begun = recorded.is_some();
        if !has_begun && !joins {
            name_witnesses(args, &mut initial_members)?;
        }
        let listens = several("--listen-peer-urls", &args.listen_peer_urls)?;
        let cipher_suites = args.ciphers.suites()?;
        let peer_tls = peer_tls(listens[0], args)?;
        let peer_tls = peer_tls.map(|tls| tls.cipher_suites(&cipher_suites[..]));
        check_schemes(&listens, if has_begun { &[] } else { &initial_members })?;
        let client_ports = client_ports::of(args, &data_dir, &cipher_suites)?;
        let of_peers = peer_tls.as_ref().map(|_| &args.peer_certificates);
        let advertised = args
            .advertise_client_urls
            .as_ref()
            .unwrap_or(&args.listen_client_urls);
        let advertised = several("--advertise-client-urls", advertised)?
            .into_iter()
            .map(|url| match socket(url) {
                Some(_) => Ok(url.into()),
                None => Ok(advertised::url(
                    parse("--advertise-client-urls", url)?,
                    &own,
                )),
            })
            .collect::<Result<_, _>>()?;
        if !has_begun && joins && args.join.is_none() && initial_members.len() == 1 {
            return Err(ConfigError::NobodyToJoin);
        }
        Ok(Self {
            id: own.id,
            name: own.name,
            peer_url: own.peer_url,
            has_begun,
            former_id,
            joins,
            join_at: address_in("--join", args.join.as_ref())?,
            moved_to: address_in("--advertise-peer-url", args.advertise_peer_url.as_ref())?,
            is_witness: args.witness,
            initial_members,
            data_dir,
            healing: args.healing.options(),
            scrub_interval: args.healing.scrub_interval(),
            archive: match args.witness {
                true => None,
                false => {
                    (args.archive.open()).map_err(|error| ConfigError::Archive(error.to_string()))?
                }
            },
            waits_for_all: args.healing.wait_for_all_initial_members,
            token: args.member.initial_cluster_token.clone(),
            certificates_in_use: certificates_in_use::of(&client_ports, of_peers),
            client_ports,
            access: args.access.access(),
            certificates_name_users: args.client_certificates.client_cert_auth,
            has_extensive_metrics: args.metrics == MetricsDetail::Extensive,
            traces: args.traces.config(),
            client_urls: advertised,
            peer_addresses: peer_addresses(&listens)?,
            trusts_everybody: peer_tls.is_none() || args.peer_certificates.peer_cert_file.is_none(),
            peer_tls,
            heartbeat: Duration::from_millis(args.heartbeat_interval),
            election_timeout: Duration::from_millis(args.election_timeout),
            snapshot_count: args.snapshot_count,
            quota_bytes: limits::quota(args.quota_backend_bytes),
            retention: retention::retention(
                args.auto_compaction_mode,
                &args.auto_compaction_retention,
            )?,
            request_bytes_max: limits::request_bytes_max(args.max_request_bytes),
            txn_ops_max: args.max_txn_ops as usize,
            auth_token: args.auth_token.clone(),
            auth_token_ttl: limits::auth_token_ttl(args.auth_token_ttl),
            bcrypt_cost: args.bcrypt_cost,
            progress_interval: limits::progress_interval(args),
            partition: None,
        })
    }

    /// Returns the names and addresses of this machine that clients are told.
    pub(crate) fn client_hosts(&self) -> Vec<String> {
        let urls = self.client_urls.iter();
        let hosts = urls.filter_map(|url| parse("--advertise-client-urls", url).ok());
        let hosts = hosts.map(|url| url.host().trim_matches(['[', ']']).to_owned());
        hosts.chain(["localhost".into()]).collect()
    }
}

/// Returns the certificates for a peer URL that asks for TLS.
fn peer_tls(listens: &str, args: &ServeArgs) -> Result<Option<Tls>, ConfigError> {
    let flag = "--listen-peer-urls";
    args.peer_certificates.check()?;
    match (parse(flag, listens)?.is_tls, args.peer_certificates.tls()) {
        (true, None) => Err(ConfigError::NoCertificate {
            flag,
            url: listens.into(),
            wanted: "--peer-cert-file, --peer-key-file and --peer-trusted-ca-file, or --peer-auto-tls",
        }),
        (false, Some(_)) => {
            tracing::warn!("{flag}: {listens} has no TLS; with https:// it has");
            Ok(None)
        }
        (_, tls) => Ok(tls),
    }
}

fn peer_addresses(listens: &[&str]) -> Result<Vec<SocketAddr>, ConfigError> {
    let flag = "--listen-peer-urls";
    let resolved = listens
        .iter()
        .map(|url| resolve(flag, authority(flag, url)?));
    // A port can be opened only once, whatever its names are.
    let mut addresses = Vec::new();
    for address in resolved {
        let address = address?;
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    Ok(addresses)
}

/// Checks that all members speak TLS with each other, or none.
fn check_schemes(listens: &[&str], members: &[InitialMember]) -> Result<(), ConfigError> {
    let is_tls = |url: &str| url.trim().to_ascii_lowercase().starts_with("https://");
    let members = members.iter().map(|member| &member.peer_url[..]);
    let mut all = listens.iter().copied().chain(members);
    match all.find(|url| is_tls(url) != is_tls(listens[0])) {
        None => Ok(()),
        Some(other) => Err(ConfigError::OtherScheme {
            listens: listens[0].into(),
            other: other.into(),
        }),
    }
}

fn check_timing(args: &ServeArgs) -> Result<(), ConfigError> {
    let (heartbeat, election) = (args.heartbeat_interval, args.election_timeout);
    if election < 5 * heartbeat {
        return Err(ConfigError::Timing {
            heartbeat,
            election,
        });
    }
    Ok(())
}

/// Checks a timing for the whole group by the rules for the flags of `serve`.
///
/// # Errors
/// If a value can't be used; the text says which and why.
pub fn check_group_timing(timing: Timing) -> Result<(), String> {
    let (heartbeat, election) = (timing.heartbeat, timing.election);
    if heartbeat < Duration::from_millis(1) || heartbeat > Duration::from_secs(60) {
        return Err(format!(
            "a heartbeat every {heartbeat:?} can't be used; it may be 1ms to 60s; nothing was changed"
        ));
    }
    if election > Duration::from_secs(600) {
        return Err(format!(
            "an election timeout of {election:?} can't be used; it may be 600s at most; nothing was changed"
        ));
    }
    if election < 5 * heartbeat {
        return Err(format!(
            "the election timeout {election:?} must be at least five times the heartbeat {heartbeat:?}, else a lost \
             heartbeat is an election; nothing was changed"
        ));
    }
    timing
        .check()
        .map_err(|error| format!("{error}; nothing was changed"))
}

/// Returns the `host:port` in a peer URL.
fn address_in(flag: &'static str, url: Option<&String>) -> Result<Option<String>, ConfigError> {
    let address = url.map(|url| authority(flag, url)).transpose()?;
    Ok(address.map(str::to_owned))
}

/// Marks the witnesses among the initial members. Fails if --initial-witnesses and --witness disagree about this replica.
fn name_witnesses(
    args: &ServeArgs,
    initial_members: &mut [InitialMember],
) -> Result<(), ConfigError> {
    for name in args.initial_witnesses.iter().flat_map(|list| listed(list)) {
        match initial_members.iter_mut().find(|member| member.name == name) {
            Some(member) => member.is_witness = true,
            None => {
                let (name, names) = (name.into(), names(initial_members));
                return Err(ConfigError::UnknownWitness { name, names });
            }
        }
    }
    if initial_members.iter().all(|member| member.is_witness) {
        return Err(ConfigError::NobodyToLead);
    }
    let name = args.member.name.clone();
    let own = initial_members.iter().find(|member| member.name == name);
    match own.map(|own| (own.is_witness, args.witness)) {
        Some((true, false)) => Err(ConfigError::IsWitness { name }),
        Some((false, true)) => Err(ConfigError::NoWitness { name }),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;

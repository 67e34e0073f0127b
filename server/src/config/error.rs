//! Configuration errors.

use std::path::PathBuf;

/// An invalid configuration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The configuration file is unreadable or invalid.
    #[error("--config-file: {}: {reason}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The reason.
        reason: String,
    },
    /// A URL is malformed.
    #[error("{flag}: {url:?} is not a valid URL; expected a URL such as http://127.0.0.1:2379")]
    BadUrl {
        /// The flag.
        flag: &'static str,
        /// The invalid value.
        url: String,
    },
    /// A URL requires TLS, but no certificate is configured.
    #[error("{flag}: {url:?} requires a certificate; set {wanted}")]
    NoCertificate {
        /// The flag.
        flag: &'static str,
        /// The URL.
        url: String,
        /// The flags that configure a certificate.
        wanted: &'static str,
    },
    /// Clients must have a certificate, but no CA is configured.
    #[error("--client-cert-auth requires --trusted-ca-file")]
    NoAuthority,
    /// A peer CA is configured together with `--peer-auto-tls`, which does not verify peers.
    #[error(
        "--peer-trusted-ca-file cannot be used with --peer-auto-tls, which does not authenticate \
         peers; set --peer-cert-file and --peer-key-file instead, or remove \
         --peer-trusted-ca-file"
    )]
    UnusedAuthority,
    /// Some peer URLs use TLS and others do not.
    #[error(
        "--listen-peer-urls has {listens:?}, but another peer URL is {other:?}; either all peer \
         URLs must use https:// or none"
    )]
    SchemeMismatch {
        /// The URL in --listen-peer-urls.
        listens: String,
        /// The listen URL or member URL with a different scheme.
        other: String,
    },
    /// A host name cannot be resolved.
    #[error(
        "{flag}: cannot resolve {address}: {reason}; use the name or IP address of a local \
         interface"
    )]
    Unresolved {
        /// The flag.
        flag: &'static str,
        /// The host and port.
        address: String,
        /// The reason.
        reason: String,
    },
    /// The flag has more than one URL.
    #[error("{flag}: {urls:?} contains several URLs; only one is supported")]
    SeveralUrls {
        /// The flag.
        flag: &'static str,
        /// The URLs.
        urls: String,
    },
    /// An entry is not of the form `name=url`.
    #[error("--initial-cluster: {entry:?} is not of the form name=http://host:port")]
    BadEntry {
        /// The entry.
        entry: String,
    },
    /// A name or URL is given twice.
    #[error("--initial-cluster: {what} is listed twice")]
    Duplicate {
        /// The name or URL.
        what: String,
    },
    /// This member is not in `--initial-cluster`.
    #[error("--initial-cluster has no entry for --name {name:?} (members: {names})")]
    NotInCluster {
        /// This member's name.
        name: String,
        /// The names in --initial-cluster.
        names: String,
    },
    /// `--initial-cluster` and `--initial-advertise-peer-urls` specify different peer URLs for this
    /// member.
    #[error(
        "--initial-cluster has {name}={in_cluster}, but --initial-advertise-peer-urls is \
         {advertised}; both must resolve to the same address and port"
    )]
    PeerUrlMismatch {
        /// This member's name.
        name: String,
        /// The URL in --initial-cluster.
        in_cluster: String,
        /// The URL in --initial-advertise-peer-urls.
        advertised: String,
    },
    /// The election timeout is too short for the heartbeat interval.
    #[error(
        "--election-timeout {election} ms must be at least five times --heartbeat-interval \
         {heartbeat} ms, so that a lost heartbeat does not trigger an election"
    )]
    Timing {
        /// The heartbeat interval in milliseconds.
        heartbeat: u64,
        /// The election timeout in milliseconds.
        election: u64,
    },
    /// The compaction retention cannot be parsed.
    #[error("--auto-compaction-retention: {text:?} is not {wanted}")]
    Retention {
        /// The invalid value.
        text: String,
        /// The expected format.
        wanted: &'static str,
    },
    /// This member is configured to join a cluster, but no other member is listed.
    #[error(
        "--initial-cluster-state existing: --initial-cluster lists only this member; add the \
         members of the running cluster"
    )]
    NoClusterToJoin,
    /// A witness is not in `--initial-cluster`.
    #[error(
        "--initial-witnesses has {name:?}, which is not in --initial-cluster (members: {names})"
    )]
    UnknownWitness {
        /// The name of the witness.
        name: String,
        /// The names in --initial-cluster.
        names: String,
    },
    /// All initial members are witnesses.
    #[error(
        "--initial-witnesses lists all of --initial-cluster, so no member could become leader; \
         leave at least two members out of --initial-witnesses"
    )]
    NoEligibleLeader,
    /// This member is in `--initial-witnesses` but was started without `--witness`.
    #[error("--initial-witnesses lists this member, {name:?}; start it with --witness")]
    IsWitness {
        /// This member's name.
        name: String,
    },
    /// This member was started with `--witness` but is not in `--initial-witnesses`.
    #[error(
        "--witness is set, but --initial-witnesses does not list {name:?}; add this name to \
         --initial-witnesses on all initial members, or remove --witness"
    )]
    NotAWitness {
        /// This member's name.
        name: String,
    },
    /// A witness cannot serve the dashboard, because it stores neither users nor member names.
    #[error(
        "--listen-dashboard-urls: a witness cannot serve the dashboard; set this flag on \
         another member"
    )]
    WitnessDashboard,
    /// None of the listed cipher suites is supported.
    #[error("--cipher-suites contains no supported suite (supported: {known})")]
    NoCipherSuite {
        /// The names of the supported suites.
        known: String,
    },
    /// The flags rule out every TLS version.
    #[error(
        "no usable TLS version: --tls-min-version must not exceed --tls-max-version, and TLS 1.2 \
         requires a TLS 1.2 suite in --cipher-suites"
    )]
    NoTlsVersion,
    /// An etcd flag requests an unsupported feature and cannot be safely ignored.
    #[error("--{flag}: {instead}")]
    Unavailable {
        /// The flag.
        flag: &'static str,
        /// The suggested alternative.
        instead: &'static str,
    },
    /// The member file cannot be read. Unlike the other errors, this one may be transient.
    #[error("{reason}; {hint}")]
    MemberFile {
        /// The I/O error, with the path.
        reason: String,
        /// The suggested fix.
        hint: &'static str,
    },
    /// The volume of the data directory is missing.
    #[error("{0}")]
    NoVolume(String),
}

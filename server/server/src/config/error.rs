//! Errors of settings.

use std::path::PathBuf;

/// The error of settings that can't be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The file with the settings can't be used.
    #[error("--config-file: {}: {reason}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The reason.
        reason: String,
    },
    /// The text is not a URL.
    #[error("{flag}: {url:?} is not a URL like http://127.0.0.1:2379")]
    BadUrl {
        /// The flag.
        flag: &'static str,
        /// The text.
        url: String,
    },
    /// The URL asks for TLS, but no certificate is given.
    #[error("{flag}: {url:?} needs a certificate: give {wanted}")]
    NoCertificate {
        /// The flag.
        flag: &'static str,
        /// The URL.
        url: String,
        /// The flags that give one.
        wanted: &'static str,
    },
    /// An authority is named for members that make their own certificates.
    #[error(
        "--peer-trusted-ca-file: with --peer-auto-tls, everybody gets in: give --peer-cert-file and --peer-key-file instead, or \
         leave out the authority"
    )]
    UnusedAuthority,
    /// Some members speak TLS with each other, and some don't.
    #[error(
        "--listen-peer-urls has {listens:?}, and another peer URL is {other:?}: either all members speak TLS with each other, \
         and their URLs begin with https://, or none"
    )]
    OtherScheme {
        /// The URL in --listen-peer-urls.
        listens: String,
        /// Another URL there, or that of a member.
        other: String,
    },
    /// The name can't be resolved.
    #[error("{flag}: {address} has no address: {reason}; name a local interface or an IP address")]
    Unresolved {
        /// The flag.
        flag: &'static str,
        /// The host and port.
        address: String,
        /// The reason.
        reason: String,
    },
    /// The flag has more than one URL.
    #[error("{flag}: {urls:?} names several URLs; one is supported")]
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
    #[error("--initial-cluster: {what} is named twice")]
    Twice {
        /// The name or URL.
        what: String,
    },
    /// This replica isn't in --initial-cluster.
    #[error("--initial-cluster has no entry for --name {name:?}: it names {names}")]
    NotInCluster {
        /// This replica's name.
        name: String,
        /// The names in --initial-cluster.
        names: String,
    },
    /// Two flags disagree about this replica's peer URL.
    #[error(
        "--initial-cluster has {name}={in_cluster}, but --initial-advertise-peer-urls is {advertised}; both must lead to the same address and port"
    )]
    OtherPeerUrl {
        /// This replica's name.
        name: String,
        /// The URL in --initial-cluster.
        in_cluster: String,
        /// The URL in --initial-advertise-peer-urls.
        advertised: String,
    },
    /// The election timeout is too short for the heartbeat interval.
    #[error(
        "--election-timeout {election} ms must be at least five times --heartbeat-interval {heartbeat} ms, else a lost \
         heartbeat is an election"
    )]
    Timing {
        /// The heartbeat interval in milliseconds.
        heartbeat: u64,
        /// The election timeout in milliseconds.
        election: u64,
    },
    /// The part of the history to keep can't be read.
    #[error("--auto-compaction-retention: {text:?} is not {wanted}")]
    Retention {
        /// The text.
        text: String,
        /// What is wanted.
        wanted: &'static str,
    },
    /// This replica is to join a cluster, but no other member is named.
    #[error(
        "--initial-cluster-state existing: --initial-cluster names only this replica; name the members of the running \
         cluster too"
    )]
    NobodyToJoin,
    /// A witness isn't in --initial-cluster.
    #[error("--initial-witnesses has {name:?}, which --initial-cluster doesn't: it names {names}")]
    UnknownWitness {
        /// The name of the witness.
        name: String,
        /// The names in --initial-cluster.
        names: String,
    },
    /// All initial members are witnesses.
    #[error(
        "--initial-witnesses names all of --initial-cluster, and nobody could lead; leave two out"
    )]
    NobodyToLead,
    /// This replica is in --initial-witnesses, but was started without --witness.
    #[error("--initial-witnesses has {name:?}, this replica: start it with --witness")]
    IsWitness {
        /// This replica's name.
        name: String,
    },
    /// This replica was started with --witness, but isn't in --initial-witnesses.
    #[error(
        "--witness, but --initial-witnesses doesn't have {name:?}: name it there on all initial members, or leave --witness out"
    )]
    NoWitness {
        /// This replica's name.
        name: String,
    },
    /// A witness can't show the group: it has neither the users nor the members' names.
    #[error("--listen-page-urls: a witness has no page; give this flag to another member")]
    WitnessPage,
    /// The server has none of the cipher suites.
    #[error("--cipher-suites names none that this server has: {known}")]
    NoCipherSuite {
        /// The names of those that it has.
        known: String,
    },
    /// No version of TLS can be spoken.
    #[error(
        "no version of TLS is left: --tls-min-version must not be above --tls-max-version, and TLS 1.2 needs one of its own \
         suites in --cipher-suites"
    )]
    NoTlsVersion,
    /// A flag of etcd asks for something that doesn't exist here, and can't be passed over.
    #[error("--{flag}: {instead}")]
    Unavailable {
        /// The flag.
        flag: &'static str,
        /// The way to get what it stands for.
        instead: &'static str,
    },
    /// The volume of the data directory is missing.
    #[error("{0}")]
    NoVolume(String),
    /// The archive's URL or key can't be used.
    #[error("{0}")]
    Archive(String),
}

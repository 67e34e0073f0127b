//! The connection from a command to the admin endpoints of its cluster.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use axum::body::Body;
use futures_util::future::join_all;
use littleraft::config::Tls;
use littleraft::membership::Member;
use littleraft_input::split_list;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};

use super::Error;
use crate::announce::announced_address;
use crate::http::{Http, RequestError, lost, read};
use crate::protocol::{CHANGE_TIMEOUT, RESPONSE_TIMEOUT, Report};
use crate::tokens::read_tokens;

/// The time after which a replica that has not sent its status is considered unreachable.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);
/// The backoff after a request that had no effect.
const BACKOFF: Duration = Duration::from_millis(100);

/// The flags that select a cluster.
#[derive(clap::Args, Clone, Debug)]
pub(super) struct Target {
    /// Comma-separated admin addresses of replicas. Append the path of an endpoint that is nested
    /// in a router. The scheme https:// is optional, and requires the TLS flags
    #[arg(long, global = true, env = "LITTLE_RAFT_ENDPOINTS")]
    #[arg(value_name = "HOST:PORT")]
    endpoints: Vec<String>,
    /// File with the replicas' admin token. If it has several, the first one is used
    #[arg(long, global = true, env = "LITTLE_RAFT_ADMIN_TOKEN_FILE")]
    admin_token_file: Option<PathBuf>,
    /// Send the token and backups unencrypted to other hosts, for endpoints that cannot encrypt
    #[arg(long, global = true, env = "LITTLE_RAFT_ALLOW_PLAIN_TEXT")]
    #[arg(value_parser = clap::builder::BoolishValueParser::new())]
    allow_plain_text: bool,
    #[command(flatten)]
    tls: TlsArgs,
}

/// The flags for mutual TLS with replicas.
#[derive(clap::Args, Clone, Debug)]
struct TlsArgs {
    /// Certificate chain to present to replicas (PEM)
    #[arg(long, global = true, env = "LITTLE_RAFT_PEER_CERT_FILE")]
    #[arg(requires_all = ["peer_key_file", "peer_trusted_ca_file"], help_heading = "TLS")]
    peer_cert_file: Option<PathBuf>,
    /// Private key for --peer-cert-file (PEM)
    #[arg(long, global = true, env = "LITTLE_RAFT_PEER_KEY_FILE")]
    #[arg(requires = "peer_cert_file", help_heading = "TLS")]
    peer_key_file: Option<PathBuf>,
    /// CA certificates for verifying the replicas (PEM)
    #[arg(long, global = true, env = "LITTLE_RAFT_PEER_TRUSTED_CA_FILE")]
    #[arg(requires = "peer_cert_file", help_heading = "TLS")]
    peer_trusted_ca_file: Option<PathBuf>,
}

impl TlsArgs {
    fn tls(&self) -> Option<Tls> {
        let certificate = self.peer_cert_file.as_ref()?;
        let key = self.peer_key_file.as_ref()?;
        let authorities = self.peer_trusted_ca_file.as_ref()?;
        Some(Tls::from_files(certificate, key, authorities))
    }
}

impl Target {
    pub(super) fn endpoint_count(&self) -> usize {
        self.endpoints().count()
    }

    fn endpoints(&self) -> impl Iterator<Item = &str> {
        self.endpoints.iter().flat_map(|list| split_list(list))
    }

    /// Requests the status of all endpoints, or that of a `group` on each of them. A wrong address
    /// or credential is thus reported without retries.
    ///
    /// # Errors
    /// Returns an error if the token cannot be read, if a scheme contradicts the flags, or if no
    /// endpoint returns its status.
    pub(super) async fn probe(&self, group: Option<u64>) -> Result<Probed, Error> {
        let token = match &self.admin_token_file {
            Some(path) => read_tokens(path)?.into_iter().next(),
            None => None,
        };
        let tls = self.tls.tls();
        let addresses = self.endpoints().map(|url| strip_scheme(url, tls.is_some()));
        let addresses: Vec<&str> = addresses.collect::<io::Result<_>>()?;
        let http = Http { tls, token, allows_plain_text: self.allow_plain_text };
        Probed::new(http, &addresses, group).await
    }
}

/// The endpoints that have responded, each of which belongs to a replica or to a host with groups.
pub(super) struct Probed {
    pub http: Http,
    group: Option<u64>,
    /// Never empty.
    pub endpoints: Vec<Endpoint<Value>>,
    /// Why each other endpoint has not responded.
    pub errors: Vec<String>,
}

impl Probed {
    pub(super) async fn new(
        http: Http,
        addresses: &[&str],
        group: Option<u64>,
    ) -> Result<Self, Error> {
        let probes = addresses.iter().map(|address| Endpoint::probe(&http, address, group));
        let mut endpoints = Vec::new();
        let mut errors = Vec::new();
        for probed in join_all(probes).await {
            match probed {
                Ok(endpoint) => endpoints.push(endpoint),
                Err(error) => errors.push(error),
            }
        }
        match (&endpoints[..], &errors[..]) {
            ([], []) => Err(Error::NoEndpoints),
            ([], _) => Err(Error::Unreachable(errors)),
            _ => Ok(Self { http, group, endpoints, errors }),
        }
    }

    /// Returns whether any endpoint has responded as a host with groups.
    pub(super) fn has_hosts(&self) -> bool {
        self.endpoints.iter().any(|endpoint| endpoint.report.get("hosts").is_some())
    }

    /// Chooses the healthiest replica for later requests.
    ///
    /// # Errors
    /// Returns an error if the endpoints belong to hosts with groups, or to different clusters.
    pub(super) fn into_client(self) -> Result<Client, Error> {
        if self.has_hosts() {
            return Err(Error::NoGroup);
        }
        let endpoints = self.endpoints.into_iter().map(Endpoint::decode);
        let endpoints = endpoints.collect::<Result<Vec<Endpoint>, _>>();
        let mut endpoints = endpoints.map_err(|error| Error::Unreachable(vec![error]))?;
        // Prefer a replica that has a leader, then one that is not a witness, then a healthy one.
        endpoints.sort_by_key(|Endpoint { report, .. }| {
            let has_problem = report.problem.is_some();
            (report.leader.is_none(), report.is_witness, has_problem)
        });
        check_one_cluster(&endpoints)?;
        Ok(Client { http: self.http, group: self.group, endpoints })
    }
}

/// Returns an endpoint without its scheme. The flags select TLS for all connections, including
/// those to announced ports, so a scheme must agree with them.
fn strip_scheme(endpoint: &str, has_tls: bool) -> io::Result<&str> {
    let Some((scheme, address)) = endpoint.split_once("://") else {
        return Ok(endpoint);
    };
    let problem = match (scheme.to_ascii_lowercase().as_str(), has_tls) {
        ("https", true) | ("http", false) => return Ok(address),
        ("https", false) => {
            "requires TLS; set --peer-cert-file, --peer-key-file and --peer-trusted-ca-file"
        }
        ("http", true) => "contradicts the TLS flags; use https://, or omit the scheme",
        _ => "has an unknown scheme; use http:// or https://, or omit it",
    };
    Err(io::Error::new(io::ErrorKind::InvalidInput, format!("the endpoint {endpoint} {problem}")))
}

/// Fails if the endpoints belong to several running clusters, because a command could otherwise
/// change or back up the wrong one.
fn check_one_cluster(endpoints: &[Endpoint]) -> Result<(), Error> {
    let mut running = endpoints.iter().filter(|endpoint| endpoint.report.leader.is_some());
    let Some(first) = running.next() else {
        return Ok(());
    };
    match running.find(|endpoint| endpoint.report.cluster != first.report.cluster) {
        Some(other) => Err(Error::SeveralClusters(first.address.clone(), other.address.clone())),
        None => Ok(()),
    }
}

/// An endpoint that has responded, and its status at that time.
#[derive(Clone, Debug)]
pub(super) struct Endpoint<R = Report> {
    /// Includes the path of the group, if there is one.
    pub address: String,
    pub report: R,
}

impl<R: DeserializeOwned> Endpoint<R> {
    pub(super) async fn probe(
        http: &Http,
        address: &str,
        group: Option<u64>,
    ) -> Result<Self, String> {
        let path = group.map(|group| format!("{}/groups/{group}", address.trim_end_matches('/')));
        let full_address = path.unwrap_or_else(|| address.into());
        let request = async { parse(http.open(&full_address, "/status", None).await?).await };
        let report = timeout(STATUS_TIMEOUT, request).await.map_err(lost);
        let report = report.and_then(|report| report);
        let report = report.map_err(|error| format!("{address}: {error}"))?;
        Ok(Self { address: full_address, report })
    }

    pub(super) fn decode(Endpoint { address, report }: Endpoint<Value>) -> Result<Self, String> {
        let report = serde_json::from_value(report);
        Ok(Self { report: report.map_err(|error| format!("{address}: {error}"))?, address })
    }
}

/// A client for the admin endpoints of a cluster.
pub(super) struct Client {
    http: Http,
    pub group: Option<u64>,
    /// Never empty. The first one receives the requests.
    endpoints: Vec<Endpoint>,
}

impl Client {
    /// Sends `body` as JSON, and retries for up to 30 seconds while the request has no effect.
    ///
    /// # Errors
    /// Returns an error if the request is rejected or times out, or if its outcome is unknown.
    pub(super) async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, Error> {
        let body = serde_json::to_string(body).map_err(io::Error::from)?;
        let request = async { parse(self.open(path, Some(body)).await?).await };
        match request.await {
            Err(RequestError::Lost(reason)) => Err(Error::Unknown(reason)),
            result => Ok(result?),
        }
    }

    /// Returns the replica's status when the client connected.
    pub(super) fn report(&self) -> &Report {
        &self.endpoints[0].report
    }

    /// Returns the replica's status once it includes all committed membership changes.
    pub(super) async fn current_report(&self) -> Result<Report, RequestError> {
        parse(self.open("/members", None).await?).await
    }

    /// Connects to a member of this replica's cluster, at one of the given endpoints or else at the
    /// admin port that it has announced.
    pub(super) async fn connect_to(&self, member: &Member) -> Result<Self, String> {
        let is_member = |Endpoint { report, .. }: &Endpoint| {
            // A replica that is joining has no cluster yet.
            let clusters = [report.cluster, self.report().cluster];
            report.id == member.id && (clusters[0] == clusters[1] || clusters.contains(&None))
        };
        let has_same_id = |other: &&Endpoint| other.report.id == member.id;
        let endpoint = match self.endpoints.iter().find(|endpoint| is_member(endpoint)) {
            Some(endpoint) => endpoint.clone(),
            None if let Some(other) = self.endpoints.iter().find(has_same_id) => {
                // Only the other replica can report that it has been restored.
                let hint = other.report.problem.as_deref();
                let hint = hint.unwrap_or("move aside the data of the cluster that you abandon");
                return Err(format!("it belongs to another cluster; {hint}"));
            }
            None => {
                let address = announced_address(member).ok_or(
                    "unreachable: no admin port is known; start it, or add it to --endpoints",
                )?;
                let probed = Endpoint::probe(&self.http, &address, self.group).await;
                probed.map_err(|error| format!("unreachable: {error}"))?
            }
        };
        if !is_member(&endpoint) {
            return Err("a different replica is at this address".into());
        }
        Ok(Self { http: self.http.clone(), group: self.group, endpoints: vec![endpoint] })
    }

    /// Sends a request until it has an effect or the deadline passes, and returns the response.
    pub(super) async fn open(
        &self,
        path: &str,
        body: Option<String>,
    ) -> Result<Body, RequestError> {
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        let address = &self.endpoints[0].address;
        loop {
            let response = self.http.open(address, path, body.clone());
            match timeout(RESPONSE_TIMEOUT, response).await.map_err(lost)? {
                Err(RequestError::Unavailable(_)) if Instant::now() < deadline => {
                    sleep(BACKOFF).await;
                }
                result => return result,
            }
        }
    }
}

pub(super) async fn parse<T: DeserializeOwned>(body: Body) -> Result<T, RequestError> {
    let bytes = timeout(RESPONSE_TIMEOUT, read(body)).await.map_err(lost)?;
    serde_json::from_slice(&bytes?).map_err(lost)
}

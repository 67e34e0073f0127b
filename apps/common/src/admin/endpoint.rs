//! The admin endpoint, which executes the administrative commands on a replica. It has a port of
//! its own, because the client port of `jobs` does not serve HTTP.

use std::error::Error;
use std::fmt::Display;
use std::path::PathBuf;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use base64::prelude::{BASE64_STANDARD, Engine};
use littleraft::Replica;
use littleraft::config::Timing;
use littleraft::error::{ChangeError, MembersError, ProposeError, TransferError, Unavailable};
use littleraft::membership::{Member, MemberChange, ReplicaId};
use littleraft::raw::RawStateMachine;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

use super::dashboard;
use super::report::Report;
use super::target::Http;
use crate::timing::check_cluster_timing;
use crate::{
    Acceptor, Metrics, Port, REQUEST_TIMEOUT, ReplicaOptions, announce_port, bind, read_tokens,
    serve_http,
};

/// The name under which a replica announces its admin port.
pub(super) const PORT_NAME: &str = "admin";
const HEADER_BYTES_MAX: usize = 16 << 10;

/// The flags that enable the admin endpoint.
#[derive(clap::Args, Clone, Debug, Default)]
pub struct AdminOptions {
    /// Address to listen on for administrative commands, on the host of the peer address. Requires
    /// --peer-cert-file, --admin-token-file or both
    #[arg(long, value_name = "HOST:PORT", help_heading = "Administration")]
    pub listen_admin: Option<String>,
    /// File with the token that administrative commands must send. To rotate it, list several, one
    /// per line
    #[arg(long, help_heading = "Administration")]
    pub admin_token_file: Option<PathBuf>,
}

/// The bound admin port of a replica, and its credentials.
pub struct AdminEndpoint {
    port: Port,
    number: u16,
    tls: Acceptor,
    token_hashes: Vec<[u8; 32]>,
    /// The client for the dashboards of the other members.
    peers: Http,
}

impl AdminEndpoint {
    /// Binds the address in `--listen-admin`, or returns `None` if that flag is not set.
    ///
    /// # Errors
    /// Returns an error if no credential is configured, a credential is invalid, or the address
    /// cannot be bound.
    pub async fn bind(options: &ReplicaOptions) -> Result<Option<Self>, Box<dyn Error>> {
        let Some(address) = &options.admin.listen_admin else {
            return Ok(None);
        };
        let tls = Acceptor::only_peers(&options.peer_tls)?;
        let tokens = match &options.admin.admin_token_file {
            Some(path) => read_tokens(path)?,
            None if tls.is_some() => Vec::new(),
            None => {
                return Err(
                    "--listen-admin requires --admin-token-file or --peer-cert-file".into(),
                );
            }
        };
        let listener = bind(address).await?;
        Ok(Some(Self {
            number: listener.local_addr()?.port(),
            port: Port::new(listener)?,
            tls: tls.unwrap_or_default(),
            token_hashes: tokens.iter().map(hash).collect(),
            peers: Http::new(&options.peer_tls, tokens.first().cloned()),
        }))
    }

    /// Serves the shared commands, the dashboard and the app's own `routes` in the background.
    pub fn serve<M: RawStateMachine>(
        self,
        replica: &Replica<M>,
        metrics: &Metrics,
        routes: Router,
    ) {
        let mut router = Router::new()
            .route("/status", get(status))
            .route("/members", get(current_status).post(change_members))
            .route("/leader", post(move_leader))
            .route("/timing", post(set_timing))
            .with_state(replica.clone())
            .merge(dashboard::routes(replica, &metrics.recorder, self.peers))
            .merge(routes);
        if !self.token_hashes.is_empty() {
            router = router.layer(from_fn_with_state(self.token_hashes.into(), check_token));
        }
        tokio::spawn(announce_port(replica.clone(), PORT_NAME, self.number));
        tokio::spawn(self.port.serve(self.tls, move |client| {
            let (disconnected, router) = (client.disconnected(), router.clone());
            serve_http(client.stream, disconnected, router, HEADER_BYTES_MAX)
        }));
    }
}

/// The response to a failed administrative request.
#[derive(Debug)]
pub struct AdminError(StatusCode, String);

impl AdminError {
    /// The request had no effect. The command retries it.
    fn unavailable(reason: impl Display) -> Self {
        Self(StatusCode::SERVICE_UNAVAILABLE, reason.to_string())
    }

    /// The request was rejected, or its outcome is unknown. The command prints the reason.
    fn failed(reason: impl Display) -> Self {
        Self(StatusCode::CONFLICT, reason.to_string())
    }
}

impl IntoResponse for AdminError {
    fn into_response(self) -> Response {
        (self.0, self.1).into_response()
    }
}

impl From<MembersError> for AdminError {
    fn from(error: MembersError) -> Self {
        match error {
            MembersError::Unavailable(Unavailable::DiskFull | Unavailable::ApplyPaused) => {
                Self::failed(error)
            }
            MembersError::Unavailable(_) | MembersError::Rejected(ChangeError::Unconfirmed) => {
                Self::unavailable(error)
            }
            _ => Self::failed(error),
        }
    }
}

impl From<ProposeError> for AdminError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::Unknown(_) => Self::failed(error),
            _ => Self::unavailable(error),
        }
    }
}

/// The body of a request that changes the membership.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Change {
    Add { id: u64, address: String },
    Replace { old: u64, id: u64, address: String },
    Remove { id: u64 },
    SetPriority { id: u64, priority: u32 },
}

fn hash(token: impl AsRef<[u8]>) -> [u8; 32] {
    Sha256::digest(token).into()
}

/// Middleware that requires one of the tokens. It compares hashes in constant time, so that its
/// duration reveals neither a token nor its length.
async fn check_token(
    State(hashes): State<Arc<[[u8; 32]]>>,
    request: Request,
    next: Next,
) -> Response {
    // A browser adds a saved password even to the requests of other websites, so only the
    // read-only dashboard accepts one.
    let is_dashboard = request.uri().path().starts_with(dashboard::PATH);
    let header = request.headers().get(AUTHORIZATION);
    let header = header.map_or(&[][..], |header| header.as_bytes());
    let password = basic_password(header).filter(|_| is_dashboard);
    let given = header.strip_prefix(b"Bearer ").or(password.as_deref());
    let is_valid = |given: [u8; 32]| hashes.iter().any(|known| known.ct_eq(&given).into());
    if given.map(hash).is_some_and(is_valid) {
        return next.run(request).await;
    }
    let challenge = is_dashboard.then_some([(WWW_AUTHENTICATE, "Basic realm=\"Little Raft\"")]);
    let reason = "missing or invalid admin token; check --admin-token-file";
    (StatusCode::UNAUTHORIZED, challenge, reason).into_response()
}

/// Returns the password in a header for HTTP basic authentication. The user name is ignored.
fn basic_password(header: &[u8]) -> Option<Vec<u8>> {
    let credentials = BASE64_STANDARD
        .decode(header.strip_prefix(b"Basic ")?)
        .ok()?;
    let colon = credentials.iter().position(|byte| *byte == b':')?;
    Some(credentials[colon + 1..].to_vec())
}

async fn status<M: RawStateMachine>(State(replica): State<Replica<M>>) -> Json<Report> {
    Json(Report::new(&replica.status()))
}

/// Returns the status once it includes all committed membership changes.
async fn current_status<M: RawStateMachine>(
    State(replica): State<Replica<M>>,
) -> Result<Json<Report>, AdminError> {
    let barrier = replica.read(|_| ()).await;
    barrier.map_err(AdminError::unavailable)?;
    Ok(Json(Report::new(&replica.status())))
}

async fn change_members<M: RawStateMachine>(
    State(replica): State<Replica<M>>,
    Json(change): Json<Change>,
) -> Result<Json<Vec<Member>>, AdminError> {
    let change = match change {
        Change::Add { id, address } => MemberChange::new().add(id, address),
        Change::Replace { old, id, address } => MemberChange::new().replace(old, id, address),
        Change::Remove { id } => MemberChange::new().remove(id),
        Change::SetPriority { id, priority } => MemberChange::new().set_priority(id, priority),
    };
    let change = change.no_wait_for_promotion().timeout(REQUEST_TIMEOUT);
    Ok(Json(replica.change_members(change).await?.members))
}

async fn move_leader<M: RawStateMachine>(
    State(replica): State<Replica<M>>,
    Json(to): Json<ReplicaId>,
) -> Result<Json<ReplicaId>, AdminError> {
    match replica.transfer_leadership(Some(to)).await {
        Ok(leader) => Ok(Json(leader)),
        Err(error @ TransferError::Unavailable(_)) => Err(AdminError::unavailable(error)),
        // A transfer that has started is not retried, because it delays proposals.
        Err(error) => Err(AdminError::failed(error)),
    }
}

async fn set_timing<M: RawStateMachine>(
    State(replica): State<Replica<M>>,
    Json(timing): Json<Timing>,
) -> Result<Json<Timing>, AdminError> {
    check_cluster_timing(timing).map_err(AdminError::failed)?;
    replica.set_timing(timing).await?;
    Ok(Json(timing))
}

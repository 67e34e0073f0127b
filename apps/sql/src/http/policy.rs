//! Whether authentication is required. This is replicated, so that a replica that starts without
//! its token file cannot serve anonymous clients.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::{Extension, Json};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use crate::failure::Failure;
use crate::http::access::requires_token;
use crate::http::api::Api;
use crate::http::hrana::parse;
use crate::http::namespaces::dispatch;
use crate::state::command::Action;
use crate::statements::request::Origin;

const INTERVAL: Duration = Duration::from_millis(200);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The cluster's policy.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Policy {
    require_auth: bool,
}

/// Returns the policy.
pub(super) async fn show(State(api): State<Arc<Api>>) -> Result<Json<Policy>, Failure> {
    api.service.barrier().await?;
    let require_auth = requires_token(&api) == Some(true);
    Ok(Json(Policy { require_auth }))
}

/// Changes the policy.
pub(super) async fn set(
    State(api): State<Arc<Api>>,
    Extension(origin): Extension<Origin>,
    body: Bytes,
) -> Result<(), Failure> {
    let Policy { require_auth } = parse(&body)?;
    if require_auth {
        check_all_have_tokens(&api).await?;
    }
    let action = Action::RequireToken(require_auth);
    spawn_blocking(move || dispatch(&api.service, action, origin)).await?
}

/// Fails unless every replica rejects anonymous requests, because the others would exit.
async fn check_all_have_tokens(api: &Api) -> Result<(), Failure> {
    let status = api.service.replica.status();
    for id in status.members.iter().map(|member| member.id) {
        let has_token = if id == status.id {
            !api.options.tokens.is_empty()
        } else {
            let request = Request::get("/metrics").body(Body::empty());
            let response = api
                .peers
                .send(id, request.expect("request should be valid"));
            let response = timeout(PROBE_TIMEOUT, response).await;
            matches!(response, Ok(Ok(response)) if response.status() == 401)
        };
        if !has_token {
            let text = format!("replica {id} is unreachable, or was started without --token-file");
            return Err(Failure::invalid(text));
        }
    }
    Ok(())
}

/// Sets the policy of a new cluster from this replica's flags.
pub(super) async fn initialize(api: Arc<Api>) {
    let has_token = !api.options.tokens.is_empty();
    while try_initialize(&api, has_token).await.is_err() {
        sleep(INTERVAL).await;
    }
    if has_token && requires_token(&api) == Some(false) {
        apps_common::log!(
            "warning: the cluster does not require authentication, so a replica without \
             --token-file serves anonymous clients; POST {{\"require_auth\": true}} to /v1/policy"
        );
    }
}

/// Proposes the initial policy, unless the cluster already has one.
async fn try_initialize(api: &Api, has_token: bool) -> Result<(), Failure> {
    api.service.barrier().await?;
    if requires_token(api).is_none() {
        let action = Action::InitializePolicy(has_token);
        api.service.replica.propose(action.into()).await?;
    }
    Ok(())
}

/// Returns an error once the cluster requires a token that this replica lacks. The replica must
/// then exit, because as the leader it would reject the clients of all replicas.
pub async fn missing_token(api: Arc<Api>) -> &'static str {
    if !api.options.tokens.is_empty() {
        return std::future::pending().await;
    }
    while requires_token(&api) != Some(true) {
        sleep(INTERVAL).await;
    }
    "the cluster requires authentication; start this replica with --token-file"
}

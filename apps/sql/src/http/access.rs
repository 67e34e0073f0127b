//! Token authentication. The operator token grants full access, and a database token grants access
//! to that database only.

use std::sync::Arc;

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::HeaderMap;
use axum::http::header::AUTHORIZATION;
use axum::middleware::Next;
use axum::response::Response;
use sha2::{Digest, Sha256};

use crate::codes;
use crate::failure::Failure;
use crate::files::database::Database;
use crate::http::api::Api;
use crate::http::names::Name;

/// Hashes a token for storage. Comparing hashes also avoids leaking the token through timing.
pub fn hash(token: &str) -> [u8; 32] {
    Sha256::digest(token).into()
}

/// Returns whether the request carries the operator's token.
pub fn has_operator_token(api: &Api, headers: &HeaderMap) -> bool {
    token_hash(headers).is_some_and(|token| is_operator_token(api, token))
}

/// Returns whether `token_hash` is the hash of an operator token.
pub fn is_operator_token(api: &Api, token_hash: [u8; 32]) -> bool {
    api.options
        .tokens
        .iter()
        .any(|token| hash(token) == token_hash)
}

/// Returns whether the cluster requires operator tokens, as far as this replica has applied that.
pub fn requires_token(api: &Api) -> Option<bool> {
    // A replica that starts with a corrupt state opens its state machine only after the repair.
    let state = api.service.reopened.borrow().clone()?;
    state.catalog.lock().requires_token
}

/// Returns whether requests need no token, unless their database has one.
fn allows_anonymous(api: &Api) -> bool {
    api.options.tokens.is_empty() && requires_token(api) != Some(true)
}

/// Waits until a replica without a token knows whether it may serve anonymous clients.
async fn wait_for_policy(api: &Api) -> Result<(), Failure> {
    if api.options.tokens.is_empty() && requires_token(api).is_none() {
        api.service.barrier().await?;
    }
    Ok(())
}

/// Middleware that requires the operator token.
pub async fn for_operator(
    State(api): State<Arc<Api>>,
    request: Request,
    next: Next,
) -> Result<Response, Failure> {
    // Metrics must remain available without a quorum.
    if request.uri().path() != "/metrics" {
        wait_for_policy(&api).await?;
    }
    if !allows_anonymous(&api) && !has_operator_token(&api, request.headers()) {
        let text = "this request requires the token from `--token-file`, sent as `Authorization: \
             Bearer TOKEN`";
        return Err(Failure::new(codes::AUTH_REJECTED, text));
    }
    Ok(next.run(request).await)
}

/// Middleware that authorizes a request and attaches its [`Database`].
pub async fn for_database(
    State(api): State<Arc<Api>>,
    Extension(Name(name)): Extension<Name>,
    mut request: Request,
    next: Next,
) -> Result<Response, Failure> {
    wait_for_policy(&api).await?;
    let token = token_hash(request.headers());
    let database = match open(&api, &name, token) {
        Ok(database) => database,
        Err(_) => {
            // Catch up and check again, because this replica may not yet have applied the entry
            // that created the database or set its token.
            api.service.barrier().await?;
            open(&api, &name, token)?
        }
    };
    request.extensions_mut().insert(database);
    Ok(next.run(request).await)
}

/// Checks the token first, so that unauthenticated clients cannot probe for database names.
fn open(api: &Api, name: &str, token_hash: Option<[u8; 32]>) -> Result<Arc<Database>, Failure> {
    let found = api.service.find(name);
    let settings = found.as_ref().map(|(_, record)| record.settings);
    let database_tokens = settings.map_or([None; 2], |settings| {
        [settings.token, settings.previous_token]
    });
    let is_valid = |token| database_tokens.contains(&Some(token)) || is_operator_token(api, token);
    let is_public = database_tokens == [None; 2] && allows_anonymous(api);
    if !is_public && !token_hash.is_some_and(is_valid) {
        let text = "missing or invalid token for this database; pass it as `authToken`";
        return Err(Failure::new(codes::AUTH_REJECTED, text));
    }
    Ok(found.ok_or_else(|| Failure::database_not_found(name))?.0)
}

fn token_hash(headers: &HeaderMap) -> Option<[u8; 32]> {
    let header = headers.get(AUTHORIZATION)?.to_str().ok()?;
    header.strip_prefix("Bearer ").map(hash)
}

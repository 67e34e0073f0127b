//! Token authentication.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_STANDARD, Engine};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

#[derive(Clone)]
struct Guard {
    hashes: Arc<[[u8; 32]]>,
    /// A browser adds a saved password even to the requests of other websites, so only the
    /// read-only dashboard accepts one.
    accepts_password: bool,
}

/// Requires one of the `tokens` as a bearer token, if there are any.
pub(super) fn protect(api: Router, tokens: &[String]) -> Router {
    add_guard(api, Guard { hashes: tokens.iter().map(hash).collect(), accepts_password: false })
}

/// Like [`protect`], but also accepts a token as a password.
pub(super) fn protect_dashboard(routes: Router, tokens: &[String]) -> Router {
    add_guard(routes, Guard { hashes: tokens.iter().map(hash).collect(), accepts_password: true })
}

fn add_guard(routes: Router, guard: Guard) -> Router {
    if guard.hashes.is_empty() {
        return routes;
    }
    // A plain layer would also apply to the fallback of a router into which this one is merged.
    routes.route_layer(from_fn_with_state(guard, check_token))
}

fn hash(token: impl AsRef<[u8]>) -> [u8; 32] {
    Sha256::digest(token).into()
}

/// Compares hashes in constant time, so that its duration reveals neither a token nor its length.
async fn check_token(State(guard): State<Guard>, request: Request, next: Next) -> Response {
    let header = request.headers().get(AUTHORIZATION);
    let header = header.map_or(&[][..], |header| header.as_bytes());
    let password = basic_password(header).filter(|_| guard.accepts_password);
    let given = header.strip_prefix(b"Bearer ").or(password.as_deref());
    let is_valid = |given: [u8; 32]| guard.hashes.iter().any(|known| known.ct_eq(&given).into());
    if given.map(hash).is_some_and(is_valid) {
        return next.run(request).await;
    }
    let hint = if guard.accepts_password {
        "enter the token as the password, with any user name"
    } else {
        "check --admin-token-file, or the header `Authorization: Bearer`"
    };
    let challenge = [(WWW_AUTHENTICATE, "Basic realm=\"Little Raft\"")];
    let challenge = guard.accepts_password.then_some(challenge);
    let reason = format!("missing or invalid admin token; {hint}");
    (StatusCode::UNAUTHORIZED, challenge, reason).into_response()
}

/// Returns the password in a header for HTTP basic authentication. The user name is ignored.
fn basic_password(header: &[u8]) -> Option<Vec<u8>> {
    let credentials = BASE64_STANDARD.decode(header.strip_prefix(b"Basic ")?);
    let credentials = credentials.ok()?;
    let colon = credentials.iter().position(|byte| *byte == b':')?;
    Some(credentials[colon + 1..].to_vec())
}

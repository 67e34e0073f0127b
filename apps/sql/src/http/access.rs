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

use crate::failure::Failure;
use crate::files::database::Database;
use crate::http::Api;
use crate::http::names::Name;

/// Hashes a token for storage. Comparing hashes also avoids leaking the token through timing.
pub fn hash(token: &str) -> [u8; 32] {
    Sha256::digest(token).into()
}

/// Returns whether the request carries the operator's token.
pub fn has_operator_token(api: &Api, headers: &HeaderMap) -> bool {
    let token = api.options.token.as_deref().map(hash);
    token.is_some() && token == given(headers)
}

/// Middleware that requires the operator token.
pub async fn for_operator(
    State(api): State<Arc<Api>>,
    request: Request,
    next: Next,
) -> Result<Response, Failure> {
    if api.options.token.is_some() && !has_operator_token(&api, request.headers()) {
        let text = "this request requires the token from `--token-file`, sent as `Authorization: \
             Bearer TOKEN`";
        return Err(Failure::new("AUTH_REJECTED", text));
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
    let given = given(request.headers());
    let database = match open(&api, &name, given) {
        Ok(database) => database,
        Err(_) => {
            // Catch up and check again, because this replica may not yet have applied the entry
            // that created the database or set its token.
            api.service.barrier().await?;
            open(&api, &name, given)?
        }
    };
    request.extensions_mut().insert(database);
    Ok(next.run(request).await)
}

/// Checks the token first, so that unauthenticated clients cannot probe for database names.
fn open(api: &Api, name: &str, given: Option<[u8; 32]>) -> Result<Arc<Database>, Failure> {
    let found = api.service.find(name);
    let own = found.as_ref().and_then(|(_, record)| record.settings.token);
    let tokens = [own, api.options.token.as_deref().map(hash)];
    if tokens != [None, None] && !(given.is_some() && tokens.contains(&given)) {
        let text = "missing or invalid token for this database; pass it as `authToken`";
        return Err(Failure::new("AUTH_REJECTED", text));
    }
    Ok(found.ok_or_else(|| Failure::missing(name))?.0)
}

fn given(headers: &HeaderMap) -> Option<[u8; 32]> {
    let header = headers.get(AUTHORIZATION)?.to_str().ok()?;
    header.strip_prefix("Bearer ").map(hash)
}

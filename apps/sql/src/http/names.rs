//! Determines which database a request is for, from the URL path, a header or the host name, in
//! that order.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::header::HOST;
use axum::http::{HeaderMap, HeaderName, Method, StatusCode, Uri};
use axum::middleware::Next;
use axum::response::Response;
use base64::Engine;
use base64::prelude::BASE64_STANDARD_NO_PAD;

use crate::failure::Failure;
use crate::http::api::Api;
use crate::http::response::reject;
use crate::state::catalog::{DEFAULT, is_name};

/// The header with the plain database name. Replicas also use it when they forward a request.
pub const NAME: HeaderName = HeaderName::from_static("x-namespace");
/// The header with the Base64-encoded database name, as in sqld.
pub const ENCODED_NAME: HeaderName = HeaderName::from_static("x-namespace-bin");

/// The name of a request's database. It is well-formed, but the database may not exist.
#[derive(Clone)]
pub struct Name(pub String);

/// Middleware that attaches the request's [`Name`], and removes `/dev/NAME` from its path.
pub async fn take_name(
    State(api): State<Arc<Api>>,
    mut request: Request,
    next: Next,
) -> Result<Response, Failure> {
    let name = match request.uri().path().strip_prefix("/dev/") {
        Some(path) => {
            let (name, rest) = path.split_at(path.find('/').unwrap_or(path.len()));
            let name = name.to_owned();
            let rest = Uri::try_from(rest).unwrap_or_default();
            *request.uri_mut() = rest;
            name
        }
        None => from_headers(request.headers(), api.options.domain.as_deref())?,
    };
    check(&name)?;
    request.extensions_mut().insert(Name(name));
    Ok(next.run(request).await)
}

fn from_headers(headers: &HeaderMap, domain: Option<&str>) -> Result<String, Failure> {
    let text = |name| Some(String::from_utf8_lossy(headers.get(name)?.as_bytes()));
    if let Some(encoded) = text(ENCODED_NAME) {
        let name = BASE64_STANDARD_NO_PAD.decode(encoded.trim_end_matches('='));
        let name = name.map_err(|_| Failure::invalid("x-namespace-bin must be Base64"))?;
        return Ok(String::from_utf8_lossy(&name).into_owned());
    }
    let from_host = || {
        let host = text(HOST)?.to_ascii_lowercase();
        let (label, rest) = host.split(':').next()?.split_once('.')?;
        rest.eq_ignore_ascii_case(domain?).then(|| label.to_owned())
    };
    let name = text(NAME).map(String::from).or_else(from_host);
    Ok(name.unwrap_or_else(|| DEFAULT.to_owned()))
}

/// Validates a database name from a client.
///
/// # Errors
/// Returns an error if the name is invalid.
pub fn check(name: &str) -> Result<(), Failure> {
    let text = "invalid database name; use 1 to 63 letters, digits, `-` and `_`";
    if is_name(name) {
        Ok(())
    } else {
        Err(Failure::invalid(text))
    }
}

/// Responds to a request for an unknown path. The message includes a hint, because some clients
/// drop the last segment of a URL that has no trailing slash.
pub async fn not_found() -> Response {
    let text = "unknown endpoint; clients connect to http://HOST:PORT/dev/NAME/, including the \
         trailing slash. Other endpoints: /dev/NAME/file, /v1/namespaces, and /create, \
         /fork/TO and /config under /v1/namespaces/NAME";
    reject(StatusCode::NOT_FOUND, Failure::invalid(text))
}

/// Responds to a method that the endpoint does not support.
pub async fn wrong_method(method: Method) -> Response {
    let text = format!("method {method} is not allowed; see the `Allow` header");
    reject(StatusCode::METHOD_NOT_ALLOWED, Failure::invalid(text))
}

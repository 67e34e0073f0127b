//! The name of the database that a call is for: from its path, a header, or its host, in that order.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::header::HOST;
use axum::http::{HeaderMap, HeaderName, Method, StatusCode, Uri};
use axum::middleware::Next;
use axum::response::Response;
use base64::Engine;
use base64::prelude::BASE64_STANDARD_NO_PAD;

use crate::failure::Failure;
use crate::http::{Site, refuse};
use crate::state::catalog::{DEFAULT, is_name};

/// The header with the name as it is. A replica passes the name on in it.
pub const NAME: HeaderName = HeaderName::from_static("x-namespace");
/// The header with the name in Base64, as libSQL's server has it.
pub const ENCODED_NAME: HeaderName = HeaderName::from_static("x-namespace-bin");

/// The name of a call's database. It is valid, but there may be no such database.
#[derive(Clone)]
pub struct Name(pub String);

/// Gives a call its [`Name`], and takes `/dev/NAME` out of its path.
pub async fn take_name(
    State(site): State<Arc<Site>>,
    mut request: Request,
    next: Next,
) -> Result<Response, Failure> {
    let name = match request.uri().path().strip_prefix("/dev/") {
        Some(path) => {
            let (name, rest) = path.split_at(path.find('/').unwrap_or(path.len()));
            let (name, rest) = (name.to_owned(), Uri::try_from(rest).unwrap_or_default());
            *request.uri_mut() = rest;
            name
        }
        None => from_headers(request.headers(), site.options.domain.as_deref())?,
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
    let of_host = || {
        let host = text(HOST)?.to_ascii_lowercase();
        let (label, rest) = host.split(':').next()?.split_once('.')?;
        rest.eq_ignore_ascii_case(domain?).then(|| label.to_owned())
    };
    let name = text(NAME).map(String::from).or_else(of_host);
    Ok(name.unwrap_or_else(|| DEFAULT.to_owned()))
}

/// Checks a name from outside.
///
/// # Errors
/// If no database can have it.
pub fn check(name: &str) -> Result<(), Failure> {
    let text = "the name of a database has 1 to 63 letters, digits, `-` and `_`";
    is_name(name)
        .then_some(())
        .ok_or_else(|| Failure::invalid(text))
}

/// Answers a call for an unknown page. Some clients drop the last part of a URL that doesn't end with a slash.
pub async fn not_found() -> Response {
    let text = "there is no such page. Clients connect to http://HOST:PORT/dev/NAME/, with the slash at the end. Other pages are \
                /dev/NAME/file, /v1/namespaces, and below /v1/namespaces/NAME: /create, /fork/TO, /restore and /config";
    refuse(StatusCode::NOT_FOUND, Failure::invalid(text))
}

/// Answers a call with a method that its page doesn't have.
pub async fn wrong_method(method: Method) -> Response {
    let text = format!("this page takes no {method}; the header `Allow` has its methods");
    refuse(StatusCode::METHOD_NOT_ALLOWED, Failure::invalid(text))
}

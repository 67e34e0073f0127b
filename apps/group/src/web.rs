//! Keeps web pages out. Any page can make a browser send requests to an app, also to one that listens only on the browser's machine.
//!
//! A browser names the page in the header `Origin`, also when it opens a WebSocket. A page can avoid that for reads by pointing its own
//! name at the app's address (DNS rebinding). The header `Host` then has that name.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::header::{HOST, ORIGIN};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use tower_http::cors::CorsLayer;

/// The options of an app that speaks HTTP.
#[derive(clap::Args, Clone, Debug, Default)]
pub struct WebOptions {
    /// Answer the web pages of these origins, such as https://app.example.com, or * for all. Other pages are refused
    #[arg(long, value_delimiter = ',', value_name = "ORIGIN")]
    #[allow(rustdoc::bare_urls)]
    pub allow_origin: Vec<String>,
    /// Answer requests for these host names, such as db.example.com or *.example.com, or * for all. Addresses and localhost are always
    /// answered. Without this flag, other names are answered only if there is a login and --listen is not a loopback address
    #[arg(long, value_delimiter = ',', value_name = "NAME")]
    pub allow_host: Vec<String>,
}

impl WebOptions {
    /// Returns the same pages, which refuse foreign web pages. `address` is where they are served.
    pub fn guard(&self, mut pages: Router, address: SocketAddr, has_login: bool) -> Router {
        let mut allowed = self.clone();
        if allowed.allow_host.is_empty() && has_login && !address.ip().to_canonical().is_loopback()
        {
            // Clients on other machines use names that the app doesn't know. A page under a foreign name doesn't have the login.
            allowed.allow_host.push("*".to_owned());
        }
        if !allowed.allow_origin.is_empty() {
            // Only allowed pages get this far. Their browser needs to be told that they may read the answer.
            pages = pages.layer(CorsLayer::very_permissive().allow_credentials(false));
        }
        pages.layer(from_fn_with_state(Arc::new(allowed), refuse_foreign))
    }

    fn check(&self, headers: &HeaderMap) -> Result<(), String> {
        let text = |name| Some(String::from_utf8_lossy(headers.get(name)?.as_bytes()));
        let host = text(HOST).unwrap_or("localhost".into());
        let authority = host.parse::<Authority>().ok();
        let name = authority.as_ref().map_or(&*host, Authority::host);
        let wildcard = name.split_once('.').map(|(_, rest)| format!("*.{rest}"));
        let is_allowed = |name: &str| contains(&self.allow_host, name);
        if !is_fixed(name) && !is_allowed(name) && !wildcard.is_some_and(|wildcard| is_allowed(&wildcard)) {
            return Err(format!(
                "requests for the host {name:?} are refused: allow them with --allow-host"
            ));
        }
        let Some(origin) = text(ORIGIN) else {
            return Ok(());
        };
        // Some libraries for WebSocket name the server itself as their origin.
        let is_own = is_fixed(name) && origin.strip_prefix("http://") == Some(&*host);
        match is_own || contains(&self.allow_origin, &origin) {
            true => Ok(()),
            false => Err(format!(
                "requests of web pages from {origin:?} are refused: allow them with --allow-origin"
            )),
        }
    }
}

async fn refuse_foreign(
    State(allowed): State<Arc<WebOptions>>,
    request: Request,
    next: Next,
) -> Response {
    match allowed.check(request.headers()) {
        Ok(()) => next.run(request).await,
        Err(reason) => (StatusCode::FORBIDDEN, reason).into_response(),
    }
}

/// Returns whether no name server can change what this host means.
fn is_fixed(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    address.is_ok() || host.eq_ignore_ascii_case("localhost")
}

fn contains(allowed: &[String], given: &str) -> bool {
    let matches = |pattern: &String| pattern == "*" || pattern.trim_end_matches('/').eq_ignore_ascii_case(given);
    allowed.iter().any(matches)
}

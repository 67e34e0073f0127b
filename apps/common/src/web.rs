//! Rejects cross-origin requests. Any website can make a browser send requests to an app, even if
//! the app listens only on loopback.
//!
//! Browsers identify the website in the `Origin` header, including for WebSockets. A website can
//! make the browser omit that header from read requests by resolving its own domain name to the
//! app's address (DNS rebinding). In that case, the website's domain name appears in the `Host`
//! header, so both headers are checked.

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

/// The options of an app that serves HTTP.
#[derive(clap::Args, Clone, Debug, Default)]
pub struct WebOptions {
    /// Origins that may send cross-origin requests, such as https://app.example.com, or * for any
    /// origin. Requests from other origins are rejected
    #[arg(
        long,
        value_delimiter = ',',
        value_name = "ORIGIN",
        help_heading = "Client API"
    )]
    #[allow(rustdoc::bare_urls)]
    pub allow_origin: Vec<String>,
    /// Host names to accept, such as db.example.com or *.example.com, or * for any. IP addresses
    /// and localhost are always accepted. By default, other names are accepted only if
    /// authentication is enabled and --listen is not a loopback address
    #[arg(
        long,
        value_delimiter = ',',
        value_name = "NAME",
        help_heading = "Client API"
    )]
    pub allow_host: Vec<String>,
}

impl WebOptions {
    /// Adds the origin and host checks to a router that is served on `address`.
    pub fn guard(&self, mut router: Router, address: SocketAddr, has_auth: bool) -> Router {
        let mut allowed = self.clone();
        if allowed.allow_host.is_empty() && has_auth && !address.ip().to_canonical().is_loopback() {
            // The host names that remote clients use cannot be determined here. Accepting any name
            // is safe, because a website that uses DNS rebinding has no credentials.
            allowed.allow_host.push("*".to_owned());
        }
        if !allowed.allow_origin.is_empty() {
            // Only requests from allowed origins reach this layer. The CORS headers let those
            // origins read the response.
            router = router.layer(CorsLayer::very_permissive().allow_credentials(false));
        }
        router.layer(from_fn_with_state(Arc::new(allowed), reject_cross_origin))
    }

    fn check(&self, headers: &HeaderMap) -> Result<(), String> {
        let text = |name| Some(String::from_utf8_lossy(headers.get(name)?.as_bytes()));
        let host = text(HOST).unwrap_or("localhost".into());
        let authority = host.parse::<Authority>().ok();
        let name = authority.as_ref().map_or(&*host, Authority::host);
        let wildcard = name.split_once('.').map(|(_, rest)| format!("*.{rest}"));
        let is_allowed = |name: &str| contains(&self.allow_host, name);
        if !is_ip_or_localhost(name)
            && !is_allowed(name)
            && !wildcard.is_some_and(|wildcard| is_allowed(&wildcard))
        {
            return Err(format!(
                "host {name:?} is not allowed; add it with --allow-host"
            ));
        }
        let Some(origin) = text(ORIGIN) else {
            return Ok(());
        };
        // Some WebSocket libraries send the server's own address as the origin.
        let origin_host = origin
            .strip_prefix("http://")
            .or(origin.strip_prefix("https://"));
        let is_same_origin = is_ip_or_localhost(name) && origin_host == Some(&*host);
        if is_same_origin || contains(&self.allow_origin, &origin) {
            Ok(())
        } else {
            Err(format!(
                "origin {origin:?} is not allowed; add it with --allow-origin"
            ))
        }
    }
}

async fn reject_cross_origin(
    State(allowed): State<Arc<WebOptions>>,
    request: Request,
    next: Next,
) -> Response {
    match allowed.check(request.headers()) {
        Ok(()) => next.run(request).await,
        Err(reason) => (StatusCode::FORBIDDEN, reason).into_response(),
    }
}

/// Returns whether `host` resolves without DNS, which makes it immune to rebinding.
fn is_ip_or_localhost(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    address.is_ok() || host.eq_ignore_ascii_case("localhost")
}

fn contains(allowed: &[String], value: &str) -> bool {
    let matches = |pattern: &String| {
        pattern == "*" || pattern.trim_end_matches('/').eq_ignore_ascii_case(value)
    };
    allowed.iter().any(matches)
}

//! Prevents other websites from reading the dashboard through the user's browser.

use std::net::IpAddr;
use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::uri::Authority;
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};

/// The content security policy. It allows only same-origin resources, and forbids framing.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; \
    img-src 'self' data:; connect-src 'self'; base-uri 'none'; form-action 'none'; \
    frame-ancestors 'none'";

/// Rejects requests for a host name that is not in `hosts`, and requests from other origins.
pub fn guard(router: Router, hosts: Vec<String>) -> Router {
    // A plain layer would also apply to the fallback of a router into which this one is merged.
    router.route_layer(from_fn_with_state(hosts.into(), check_request))
}

async fn check_request(
    State(hosts): State<Arc<[String]>>,
    request: Request,
    next: Next,
) -> Response {
    if let Err(reason) = check(&hosts, &request) {
        return (StatusCode::FORBIDDEN, reason).into_response();
    }
    let mut response = next.run(request).await;
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, "no-cache"),
    ] {
        let value = HeaderValue::from_static(value);
        response.headers_mut().insert(name, value);
    }
    response
}

fn check(hosts: &[String], request: &Request) -> Result<(), &'static str> {
    let text = |name| Some(request.headers().get(name)?.to_str().unwrap_or_default());
    // HTTP/2 has the host in the URI. A request without a host is not from a browser.
    let in_uri = request.uri().authority().map(Authority::as_str);
    let host = text(header::HOST).or(in_uri).unwrap_or("localhost");
    if !is_allowed(hosts, host) {
        return Err("this host name is not allowed; add it with `Dashboard::allow_hosts`\n");
    }
    // Behind a proxy, the origin may be an allowed name other than the host.
    let origin = text(header::ORIGIN).map(|url| url.split_once("://").map_or("", |(_, rest)| rest));
    if origin.is_some_and(|origin| origin != host && !is_listed(hosts, origin)) {
        return Err("requests from other origins are not allowed\n");
    }
    Ok(())
}

/// A name that resolves without DNS is immune to rebinding.
fn is_allowed(hosts: &[String], authority: &str) -> bool {
    let is_fixed = name(authority).is_some_and(|name| {
        let is_address = name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
        is_address || name == "localhost"
    });
    is_fixed || hosts.iter().any(|host| host == "*") || is_listed(hosts, authority)
}

fn is_listed(hosts: &[String], authority: &str) -> bool {
    name(authority).is_some_and(|name| hosts.iter().any(|host| host.eq_ignore_ascii_case(&name)))
}

fn name(authority: &str) -> Option<String> {
    let authority: Authority = authority.parse().ok()?;
    Some(authority.host().to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn accepts(hosts: &[&str], host: &str, origin: Option<&str>) -> bool {
        let mut request = Request::get("/").header(header::HOST, host);
        if let Some(origin) = origin {
            request = request.header(header::ORIGIN, origin);
        }
        let request = request.body(().into()).expect("request should be valid");
        let hosts: Vec<String> = hosts.iter().map(|&host| host.into()).collect();
        check(&hosts, &request).is_ok()
    }

    #[test]
    fn only_addresses_and_listed_names_are_accepted() {
        for host in ["10.0.0.1:80", "[::1]:80", "localhost", "Raft.Example:80"] {
            assert!(accepts(&["raft.example"], host, None), "{host}");
        }
        for host in ["evil.example", "localhost.evil.example", "", "a b"] {
            assert!(!accepts(&["raft.example"], host, None), "{host}");
        }
        assert!(accepts(&["*"], "any.example", None));
    }

    #[test]
    fn other_origins_are_rejected() {
        let from = |origin| accepts(&["*", "proxy.example"], "localhost:80", Some(origin));
        assert!(from("http://localhost:80") && from("https://proxy.example"));
        assert!(!from("http://evil.example") && !from("http://localhost:81") && !from("null"));
    }
}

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

/// Rejects requests for a host name that is not in `hosts`, and actions of other origins.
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
    // A browser hides the response from other origins, so only the demo's actions need this check.
    let origin = text(header::ORIGIN).filter(|_| !request.method().is_safe());
    if origin.is_some_and(|origin| origin.strip_prefix("http://") != Some(host)) {
        return Err("requests from other origins are not allowed\n");
    }
    Ok(())
}

fn is_allowed(hosts: &[String], authority: &str) -> bool {
    let Ok(authority) = authority.parse::<Authority>() else {
        return false;
    };
    let name = authority.host();
    // A name that resolves without DNS is immune to rebinding.
    let is_address = name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    let mut allowed = hosts.iter().map(String::as_str).chain(["localhost"]);
    is_address || allowed.any(|host| host == "*" || host.eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn accepts(hosts: &[&str], host: &str, origin: Option<&str>) -> bool {
        let mut request = Request::post("/").header(header::HOST, host);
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
        let from = |origin| accepts(&["*"], "localhost:80", Some(origin));
        assert!(from("http://localhost:80"));
        assert!(!from("http://evil.example") && !from("http://localhost:81") && !from("null"));
    }
}

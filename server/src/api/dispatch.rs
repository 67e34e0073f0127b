//! Routes each request to gRPC or HTTP, and rejects cross-origin requests that are not allowed.
//!
//! Any website can make a browser send requests to this server, with the browser's client
//! certificate and from inside the operator's network. Such requests are detected by their `Origin`
//! header. A website can also point its own host name at this server (DNS rebinding), which lets it
//! read responses without sending `Origin`. DNS rebinding is detected by checking the `Host`
//! header.

use std::net::IpAddr;
use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::uri::Authority;
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};

use crate::config::{Access, Config, PortServices};
use crate::port::connections::Connection;
use crate::port::handler::Handler;
use crate::port::http::is_grpc;

/// All of the server's routers. Each port serves a subset.
pub struct Routers {
    /// The gRPC services.
    pub grpc: Handler,
    /// The JSON gateway to the services.
    pub gateway: Router,
    /// The monitoring endpoints, and the fallback for unknown paths.
    pub monitoring: Router,
    /// The dashboard.
    pub dashboard: Router,
}

/// The routers and access restrictions of one port.
struct Dispatcher {
    services: PortServices,
    grpc: Handler,
    http: Handler,
    access: Access,
    /// The host names in this member's URLs.
    own_hosts: Vec<String>,
}

impl Routers {
    /// Returns the handler for a port that serves `services`.
    pub fn at(&self, services: PortServices, config: &Config) -> Handler {
        let monitoring = self.monitoring.clone();
        let http = match services {
            PortServices::All | PortServices::Http if config.access.has_gateway => {
                monitoring.merge(self.gateway.clone())
            }
            PortServices::All | PortServices::Http | PortServices::Metrics => monitoring,
            PortServices::Dashboard => self.dashboard.clone(),
            PortServices::Grpc => Router::new().fallback(only_grpc),
        };
        let listen_hosts = config.client_ports.iter();
        let listen_hosts = listen_hosts.filter_map(|port| port.host.clone());
        let dispatcher = Dispatcher {
            services,
            grpc: self.grpc.clone(),
            http: Handler::from_service(http),
            access: config.access.clone(),
            own_hosts: listen_hosts.chain(config.client_hosts()).collect(),
        };
        Handler::new(dispatcher, dispatch)
    }
}

async fn only_grpc() -> Response {
    let text = "this port serves only gRPC; HTTP is served on --listen-client-http-urls\n";
    (StatusCode::NOT_FOUND, text).into_response()
}

async fn dispatch(dispatcher: Arc<Dispatcher>, request: Request) -> Response {
    let origin = request.headers().get(header::ORIGIN).cloned();
    let origin_text = origin.as_ref().map(|value| value.to_str().unwrap_or_default());
    if matches!(dispatcher.services, PortServices::All | PortServices::Grpc) && is_grpc(&request) {
        // The wildcard origin `*` is not sufficient for gRPC, because the browser's client
        // certificate could authenticate the request as a user.
        return if origin_text.is_none_or(|text| dispatcher.access.origins.contains(text)) {
            dispatcher.grpc.run(request).await
        } else {
            forbidden_origin()
        };
    }
    if !dispatcher.allows_host(&request) {
        let text =
            "the Host header was unrecognized: add its host name to --host-whitelist, or use TLS\n";
        return (StatusCode::MISDIRECTED_REQUEST, text).into_response();
    }
    if origin_text.is_some_and(|text| !dispatcher.allows_origin(text, &request)) {
        return forbidden_origin();
    }
    let mut response = match *request.method() {
        // CORS preflight request.
        Method::OPTIONS => StatusCode::OK.into_response(),
        _ => dispatcher.http.run(request).await,
    };
    dispatcher.add_cors_headers(&mut response, origin);
    response
}

impl Dispatcher {
    fn allows_host(&self, request: &Request) -> bool {
        let connection = request.extensions().get::<Connection>();
        // TLS prevents DNS rebinding, because a browser rejects a certificate for a different name.
        if connection.is_some_and(|connection| connection.is_tls) {
            return true;
        }
        let authority = authority(request);
        let host = authority.as_ref().map_or("", |authority| authority.host());
        let host = host.trim_matches(['[', ']']);
        let allowed = &self.access.hosts;
        match self.services {
            // As in etcd, health probes and metrics scrapers may use any host name.
            PortServices::Metrics => true,
            _ if allowed.is_set() => allowed.allows(host),
            // Browsers always send a `Host` header.
            PortServices::Dashboard => {
                !request.headers().contains_key(header::HOST) || self.is_own_host(host)
            }
            _ => true,
        }
    }

    /// Returns whether `host` is safe from DNS rebinding: an IP address or one of this member's own
    /// names.
    fn is_own_host(&self, host: &str) -> bool {
        let mut own = self.own_hosts.iter();
        host.parse::<IpAddr>().is_ok() || own.any(|name| name.eq_ignore_ascii_case(host))
    }

    /// Returns whether requests from `origin` are allowed. Only the dashboard port serves scripts,
    /// so a same-origin request on any other port must be the result of DNS rebinding.
    fn allows_origin(&self, origin: &str, request: &Request) -> bool {
        let matches_origin =
            |own: Authority| origin.split_once("://").is_some_and(|parts| own == parts.1);
        let is_own = self.services == PortServices::Dashboard
            && authority(request).is_some_and(matches_origin);
        is_own || self.access.origins.allows(origin)
    }

    /// Adds the CORS headers that let an allowed origin read the response.
    fn add_cors_headers(&self, response: &mut Response, origin: Option<HeaderValue>) {
        let wildcard = HeaderValue::from_static("*");
        let wildcard = self.access.origins.contains("*").then_some(wildcard);
        let has_api = matches!(self.services, PortServices::All | PortServices::Http);
        let Some(origin) = wildcard.or(origin).filter(|_| has_api) else {
            return;
        };
        let headers = response.headers_mut();
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        let methods = HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE");
        headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, methods);
        let names = HeaderValue::from_static("accept, content-type, authorization");
        headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, names);
    }
}

/// Returns the host and port that the client requested. HTTP/2 carries them in the URI.
fn authority(request: &Request) -> Option<Authority> {
    let header = || request.headers().get(header::HOST)?.to_str().ok()?.parse().ok();
    request.uri().authority().cloned().or_else(header)
}

fn forbidden_origin() -> Response {
    let text = "this origin is not allowed; add it to --cors\n";
    (StatusCode::FORBIDDEN, text).into_response()
}

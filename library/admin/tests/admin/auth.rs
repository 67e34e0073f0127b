//! Tokens, and the routes that require them.

use axum::Router;
use axum::routing::get;
use base64::prelude::{BASE64_STANDARD, Engine};
use littleraft_admin::{Admin, ServeError, read_tokens};

use crate::fixture::http::{Client, Server};
use crate::fixture::machines::{App, Counter};
use crate::fixture::{Hosts, Node, TOKEN, admin, assert_contains, listen, settle, wait};

const TIMING: &str = r#"{"heartbeat":{"secs":0,"nanos":30000000},"election":{"secs":1,"nanos":0}}"#;
const PRIORITY: &str = r#"{"set_priority":{"id":1,"priority":7}}"#;

/// A valid request for each protected route, other than those of the dashboard.
const API: [(&str, &str, &str); 8] = [
    ("GET", "/status", ""),
    ("GET", "/members", ""),
    ("POST", "/members", PRIORITY),
    ("POST", "/leader", "1"),
    ("POST", "/timing", TIMING),
    ("GET", "/backup", ""),
    ("GET", "/state", ""),
    ("POST", "/log", r#"{"from": 1, "to": 1}"#),
];
const DASHBOARD: [&str; 6] = [
    "/dashboard",
    "/dashboard/",
    "/dashboard/index.html",
    "/dashboard/about",
    "/dashboard/frames",
    "/dashboard/reports",
];

/// Where the admin endpoint is served.
#[derive(Clone, Copy, PartialEq)]
pub enum Mount {
    OwnPort,
    Nested,
}

/// Whether the replica has a cluster.
#[derive(Clone, Copy, PartialEq)]
pub enum Phase {
    Running,
    Joining,
}

/// A replica with an admin endpoint.
pub struct Service {
    pub node: Node<Counter>,
    is_joining: bool,
    _server: Option<Server>,
    pub hosts: Hosts,
}

impl Service {
    pub fn start(admin: Admin, mount: Mount, phase: Phase) -> Self {
        let is_nested = mount == Mount::Nested;
        let is_joining = phase == Phase::Joining;
        let hosts = Hosts::new();
        let builder = hosts.initial(1, if is_joining { 2 } else { 1 });
        let (node, _server) = if is_nested {
            let (builder, routes) = admin.attach(builder).unwrap();
            let server = Server::start(Router::new().nest("/admin", routes));
            let endpoint = format!("{}/admin", server.address);
            let replica = Counter::start(builder);
            (Node { replica, endpoint }, Some(server))
        } else {
            (Node::start_with(builder, admin), None)
        };
        if is_joining {
            node.await_status(|status| status.joining.is_some());
        } else if is_nested {
            node.add(1);
        } else {
            settle([&node]);
        }
        Self { node, is_joining, _server, hosts }
    }

    pub fn client(&self) -> Client {
        Client::anonymous(&self.node.endpoint)
    }

    /// Asserts that each protected request has no effect, and returns `expected`. `None` stands for
    /// a failed connection.
    #[track_caller]
    pub fn assert_rejects(&self, client: &Client, expected: Option<u16>) {
        let state = || {
            if !self.is_joining {
                wait(self.node.read(|_| ()));
            }
            self.node.status().membership
        };
        let before = state();
        let dashboard = DASHBOARD.map(|path| ("GET", path, ""));
        for (method, path, body) in API.into_iter().chain(dashboard) {
            let code = client.request(method, path, body).ok();
            let code = code.map(|response| response.code);
            let header = &client.authorization;
            assert_eq!(code, expected, "{method} {path} with {header:?}");
        }
        assert_eq!(state(), before);
    }

    /// Asserts that the requests of `assert_rejects` succeed with the credentials of `client`.
    #[track_caller]
    pub fn assert_accepts(&self, client: &Client) {
        for (method, path, body) in API {
            // The other requests wait for a leader.
            if !self.is_joining || path == "/status" {
                let response = client.request(method, path, body).unwrap();
                assert!(response.code == 200, "{path}: {}", response.text());
            }
        }
        assert_serves_dashboard(client);
    }

    #[track_caller]
    pub fn assert_serves_probes(&self, client: &Client) {
        assert_eq!(client.get("/health").code, 200);
        assert_contains(&client.get("/metrics").text(), "little_raft_term");
        if self.is_joining {
            assert_contains(&client.get("/ready").text(), "joining");
        } else {
            crate::probes::await_ready(client);
        }
    }
}

fn assert_serves_dashboard(client: &Client) {
    for path in DASHBOARD {
        let expected = if path == "/dashboard" { 307 } else { 200 };
        assert_eq!(client.get(path).code, expected, "{path}");
    }
}

fn basic(password: &str) -> String {
    let credentials = BASE64_STANDARD.encode(format!("user:{password}"));
    format!("Basic {credentials}")
}

fn check_token_is_required(mount: Mount, phase: Phase) {
    let service = Service::start(admin().tokens(["", "second"]), mount, phase);
    service.assert_rejects(&service.client(), Some(401));
    let wrong = basic("wrong");
    let empty = basic("");
    let bearers = ["Bearer wrong", "Bearer ", "Bearer secre", "Bearer secrets"];
    for header in bearers.into_iter().chain([TOKEN, &wrong, &empty]) {
        service.assert_rejects(&service.client().with_authorization(header), Some(401));
    }
    service.assert_serves_probes(&service.client());
    service.assert_accepts(&service.client().with_token());
    let second = service.client().with_authorization("Bearer second");
    assert_eq!(second.get("/status").code, 200);
}

#[test]
fn own_port_requires_a_token() {
    check_token_is_required(Mount::OwnPort, Phase::Running);
}

#[test]
fn own_port_requires_a_token_while_joining() {
    check_token_is_required(Mount::OwnPort, Phase::Joining);
}

#[test]
fn nested_router_requires_a_token() {
    check_token_is_required(Mount::Nested, Phase::Running);
}

#[test]
fn nested_router_requires_a_token_while_joining() {
    check_token_is_required(Mount::Nested, Phase::Joining);
}

#[test]
fn password_opens_only_the_dashboard() {
    let service = Service::start(admin(), Mount::OwnPort, Phase::Running);
    let browser = service.client().with_authorization(&basic(TOKEN));
    assert_serves_dashboard(&browser);
    for (method, path, body) in API {
        let response = browser.request(method, path, body).unwrap();
        assert_eq!(response.code, 401, "{path}");
        assert!(!response.head.contains("www-authenticate"), "{path}");
    }
    let challenge = service.client().get("/dashboard").head;
    assert_contains(&challenge, "www-authenticate: Basic");
}

#[test]
fn endpoint_without_credentials_refuses_to_start() {
    let hosts = Hosts::new();
    let builder = || hosts.initial::<Counter>(1, 1);
    for admin in [Admin::new, || Admin::new().tokens([""])] {
        let served = admin().serve_on(builder(), listen().0);
        assert!(matches!(served, Err(ServeError::NoCredentials)));
        let attached = admin().attach(builder());
        assert!(matches!(attached, Err(ServeError::NoCredentials)));
    }
}

#[test]
fn opting_out_does_not_disable_tokens() {
    for mount in [Mount::OwnPort, Mount::Nested] {
        let open = Service::start(Admin::new().allow_unauthenticated(), mount, Phase::Running);
        open.assert_accepts(&open.client());
        let closed = Service::start(admin().allow_unauthenticated(), mount, Phase::Running);
        closed.assert_rejects(&closed.client(), Some(401));
    }
}

#[test]
fn token_file_must_contain_a_token() {
    let hosts = Hosts::new();
    let read = |text| {
        std::fs::write(hosts.path("tokens"), text).unwrap();
        read_tokens(hosts.path("tokens"))
    };
    assert_eq!(read("\n first \r\n").unwrap(), ["first"]);
    assert_contains(&read(" \n").unwrap_err().to_string(), "contains no token");
}

#[test]
fn comment_in_a_token_file_is_not_a_token() {
    let hosts = Hosts::new();
    let read = |text| {
        std::fs::write(hosts.path("tokens"), text).unwrap();
        read_tokens(hosts.path("tokens")).map_err(|error| error.to_string())
    };
    assert_eq!(read("\u{feff}# current\nfirst\n #former\n").unwrap(), ["first"]);
    assert_contains(&read("# none\n").unwrap_err(), "contains no token");
    for text in ["\nfirst # current", "first\n// old token", "\n\u{a7}first"] {
        let error = read(text).unwrap_err();
        assert!(error.contains("line 2") && !error.contains("first"), "{error}");
    }
}

/// OpenSSL wraps its output after 64 characters.
#[test]
fn last_line_of_a_wrapped_token_is_not_a_token() {
    let hosts = Hosts::new();
    let long = "x".repeat(64);
    let read = |text| {
        std::fs::write(hosts.path("tokens"), text).unwrap();
        read_tokens(hosts.path("tokens")).map_err(|error| error.to_string())
    };
    let error = read(format!("# token\n{long}\nQQ==\n")).unwrap_err();
    assert!(error.contains("line 3 of") && !error.contains("QQ=="), "{error}");
    assert_eq!(read(format!("{long}\n{}\n", &long[..32])).unwrap().len(), 2);
}

#[test]
fn empty_token_does_not_disable_authentication() {
    let hosts = Hosts::new();
    let admin = || Admin::new().allow_unauthenticated().tokens([""]);
    let served = admin().serve_on(hosts.initial::<Counter>(1, 1), listen().0);
    assert!(matches!(served, Err(ServeError::NoCredentials)));
    let attached = admin().attach(hosts.initial::<Counter>(1, 1));
    assert!(matches!(attached, Err(ServeError::NoCredentials)));
}

#[test]
fn merged_router_leaves_other_routes_unprotected() {
    let hosts = Hosts::new();
    let (_builder, routes) = admin().attach(hosts.initial::<Counter>(1, 1)).unwrap();
    let server = Server::start(Router::new().route("/own", get("own")).merge(routes));
    let client = Client::anonymous(&server.address);
    let codes = ["/own", "/unknown", "/status"].map(|path| client.get(path).code);
    assert_eq!(codes, [200, 404, 401]);
}

#[test]
fn command_reports_a_wrong_token() {
    let service = Service::start(Admin::new().tokens(["other"]), Mount::OwnPort, Phase::Running);
    let outcome = service.hosts.run_at(&service.node, "member list");
    outcome.assert_fails("missing or invalid admin token");
}

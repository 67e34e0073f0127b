//! Tests that requests with an unknown origin or host are rejected.

use apps_common::WebOptions;
use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use axum::routing::get;
use clap::Parser;
use tower::ServiceExt;

/// The listen address, and whether authentication is enabled.
type Listen = (&'static str, bool);

const LOOPBACK: Listen = ("127.0.0.1:80", true);
const ALL: Listen = ("0.0.0.0:80", true);
const ALL_WITHOUT_AUTH: Listen = ("0.0.0.0:80", false);

#[derive(Parser)]
struct Options {
    #[command(flatten)]
    web: WebOptions,
}

async fn send_request(listen: Listen, flags: &str, host: &str, origin: Option<&str>) -> Response {
    let options = Options::parse_from(format!("app {flags}").split_whitespace());
    let router = Router::new().route("/", get(|| async {}));
    let router = options.web.guard(
        router,
        listen.0.parse().expect("address should be valid"),
        listen.1,
    );
    let mut request = Request::get("/").header("host", host);
    if let Some(origin) = origin {
        request = request.header("origin", origin);
    }
    let Ok(response) = router
        .oneshot(
            request
                .body(Body::empty())
                .expect("request should be valid"),
        )
        .await;
    response
}

#[tokio::test]
async fn loopback_accepts_only_allowed_hosts() {
    for (listen, flags, host, status) in [
        (LOOPBACK, "", "127.0.0.1:80", 200),
        (LOOPBACK, "", "[::1]:80", 200),
        (LOOPBACK, "", "LocalHost", 200),
        (LOOPBACK, "", "evil.test:80", 403),
        (LOOPBACK, "", "localhost.evil.test", 403),
        (("[::1]:80", true), "", "127.0.0.1.evil.test", 403),
        (LOOPBACK, "--allow-host a.test,db.test", "DB.test:443", 200),
        (LOOPBACK, "--allow-host *", "db.test", 200),
        (ALL, "", "db.test", 200),
        (ALL, "--allow-host db.test", "evil.test", 403),
    ] {
        let response = send_request(listen, flags, host, None).await;
        assert_eq!(response.status(), status, "{listen:?} {flags} {host}");
    }
}

#[tokio::test]
async fn only_allowed_hosts_are_accepted_without_authentication() {
    for (flags, host, status) in [
        ("", "evil.test:80", 403),
        ("", "10.0.0.1:80", 200),
        ("--allow-host db.test", "db.test:80", 200),
    ] {
        let response = send_request(ALL_WITHOUT_AUTH, flags, host, None).await;
        assert_eq!(response.status(), status, "{flags} {host}");
    }
}

#[tokio::test]
async fn only_allowed_origins_are_accepted() {
    let allow = "--allow-origin https://app.test";
    for (flags, host, origin, status) in [
        ("", "10.0.0.1:80", "https://evil.test", 403),
        ("", "10.0.0.1:80", "null", 403),
        ("", "localhost:80", "http://localhost:81", 403),
        ("", "evil.test:80", "http://evil.test:80", 403),
        ("", "10.0.0.1:80", "http://10.0.0.1:80", 200),
        (allow, "db.test", "https://app.test", 200),
        (allow, "db.test", "http://app.test", 403),
        ("--allow-origin *", "db.test", "https://any.test", 200),
    ] {
        let response = send_request(ALL, flags, host, Some(origin)).await;
        assert_eq!(response.status(), status, "{flags} {host} {origin}");
        let is_readable = response
            .headers()
            .contains_key("access-control-allow-origin");
        assert_eq!(is_readable, status == 200 && !flags.is_empty(), "{origin}");
    }
}

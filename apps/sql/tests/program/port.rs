//! Tests the client port.

use std::io::{Read, Write};
use std::net::Shutdown;

use apps_testing::Process;

use crate::SQL;

#[test]
fn unknown_origins_and_hosts_are_rejected() {
    let sql = Process::start(SQL, &["--allow-host=db.test"]);
    for request in ["POST /v2/pipeline", "PUT /file", "GET /file"] {
        let foreign = ["Host: localhost", "Origin: https://evil.test"];
        assert_eq!(sql.status(request, &foreign), Some(403), "{request}");
        assert_eq!(
            sql.status(request, &["Host: evil.test"]),
            Some(403),
            "{request}"
        );
    }
    assert_eq!(sql.status("GET /v2", &["Host: db.test"]), Some(200));
}

#[test]
fn header_size_is_limited() {
    let sql = Process::start(SQL, &[]);
    let status = |bytes| sql.status("GET /v2", &[&format!("Cookie: {}", "x".repeat(bytes))]);
    assert_eq!(status(30_000), Some(200));
    assert!(matches!(status(350_000), Some(431) | None));
}

#[test]
fn disconnect_is_detected_after_trailing_bytes() {
    let sql = Process::start(SQL, &[]);
    let endless =
        "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n";
    let body = format!(r#"{{"requests":[{{"type":"sequence","sql":"{endless}"}}]}}"#);
    let length = body.len();
    let request = format!("POST /v2/pipeline HTTP/1.1\r\nContent-Length: {length}\r\n\r\n{body}G");
    let mut stream = sql.connect();
    stream
        .write_all(request.as_bytes())
        .expect("request should be sent");
    stream
        .shutdown(Shutdown::Write)
        .expect("shutdown should succeed");
    // If the request had kept running, the client would receive a response when the statement timed
    // out.
    let mut response = String::new();
    let _ = stream.read_to_string(&mut response);
    assert_eq!(response, "");
}

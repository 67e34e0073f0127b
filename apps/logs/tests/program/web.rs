//! Tests the client port: websites cannot use a browser to send or read lines, and unauthenticated
//! clients cannot flood the server's own log.

use apps_testing::Process;

use crate::LOGS;

#[test]
fn unknown_origins_and_hosts_are_rejected() {
    let logs = Process::start(LOGS, &["--allow-host=logs.test"]);
    let web_socket = [
        "Host: localhost",
        "Origin: https://evil.test",
        "Connection: Upgrade",
        "Upgrade: websocket",
        "Sec-WebSocket-Version: 13",
        "Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==",
    ];
    let push = "POST /loki/api/v1/push";
    let tail = "GET /loki/api/v1/tail?query=%7B%7D";
    assert_eq!(logs.status(push, &web_socket[..2]), Some(403));
    assert_eq!(logs.status(tail, &web_socket), Some(403));
    assert_eq!(logs.status("GET /metrics", &["Host: evil.test"]), Some(403));
    assert_eq!(logs.status("GET /metrics", &["Host: logs.test"]), Some(200));
}

#[test]
fn invalid_relp_connections_do_not_flood_the_log() {
    let logs = Process::start(LOGS, &[]);
    for _ in 0..20 {
        assert_eq!(logs.status("1 syslog no-length", &[]), None);
    }
    logs.await_log("invalid RELP frame");
    assert_eq!(logs.log().matches("invalid RELP frame").count(), 1);
}

//! Tests the JSON gateway by sending the same requests to a real etcd and to our server. The
//! responses must be equal, except for IDs and terms.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::Path;

use littleraft_test_support::{eventually_async, skipped};
use serde_json::{Value, json};

use crate::common::timeouts;
use crate::common::{Server, TIMEOUT, TWO_AND_A_WITNESS, http};

/// A response that is being read.
struct HttpResponse {
    code: String,
    lines: BufReader<TcpStream>,
}

fn post(server: &Server, path: &str, body: &str) -> HttpResponse {
    post_with("", server, path, body)
}

/// Sends a request with these additional headers.
fn post_with(headers: &str, server: &Server, path: &str, body: &str) -> HttpResponse {
    let address = server.address();
    let mut stream = TcpStream::connect(address).expect("server should accept connections");
    let timeout = stream.set_read_timeout(Some(TIMEOUT));
    timeout.expect("timeout should be set");
    let length = body.len();
    let request = format!(
        "POST {path} HTTP/1.1\r\nHost: test\r\nConnection: close\r\n{headers}\
         Content-Length: {length}\r\n\r\n{body}"
    );
    stream.write_all(request.as_bytes()).expect("request should be sent");
    let mut lines = BufReader::new(stream);
    let mut first = String::new();
    lines.read_line(&mut first).expect("server should respond");
    let code = first.split(' ').nth(1).unwrap_or_default().to_owned();
    HttpResponse { code, lines }
}

impl HttpResponse {
    /// Returns the next JSON object. Each is on its own line, between the chunk headers.
    fn next(&mut self) -> Option<Value> {
        loop {
            let mut line = String::new();
            if self.lines.read_line(&mut line).expect("read should not time out") == 0 {
                return None;
            }
            if line.starts_with('{') {
                return Some(serde_json::from_str(&line).expect("JSON should be valid"));
            }
        }
    }
}

/// Removes the fields that differ between clusters.
fn blank(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            for name in ["cluster_id", "member_id", "raft_term"] {
                fields.remove(name);
            }
            fields.values_mut().for_each(blank);
        }
        Value::Array(items) => items.iter_mut().for_each(blank),
        _ => {}
    }
}

/// The requests, each with the number of response objects to compare.
const SCRIPT: &[(&str, &str, usize)] = &[
    ("/v3/kv/range", r#"{"key":"AA==","range_end":"AA=="}"#, 1),
    ("/v3/kv/put", r#"{"key":"Zm9v","value":"YmFy"}"#, 1),
    ("/v3/kv/put", r#"{"key":"Zm9v","value":"//79","prev_kv":true}"#, 1),
    ("/v3beta/kv/put", r#"{"key":"Zm9w"}"#, 1),
    // The gateway accepts two spellings for field names and two formats for numbers. It ignores
    // unknown fields and trailing input.
    ("/v3/kv/range", r#"{"key":"Zg==","rangeEnd":"Zw=="}"#, 1),
    ("/v3/kv/range", r#"{"key":"Zg==","range_end":"Zw==","limit":1,"keys_only":true}"#, 1),
    (
        "/v3/kv/range",
        r#"{"key":"Zg==","range_end":"Zw==","limit":"1","sort_order":"DESCEND","sort_target":1}"#,
        1,
    ),
    ("/v3/kv/range", r#"{"key":"Zm9v","revision":"2","unknown":[{}]} and more"#, 1),
    ("/v3/kv/range", r#"{"key":"Zm9v","revision":99}"#, 1),
    ("/v3/kv/range", r#"{"key":null}"#, 1),
    ("/v3/kv/range", "", 1),
    (
        "/v3/kv/txn",
        r#"{"compare":[{"key":"Zm9v","target":"VERSION","result":"GREATER","version":"1"}],
            "success":[{"requestPut":{"key":"dHhu","value":"eA=="}},{"request_range":{"key":"dHhu"}}],
            "failure":[{"request_delete_range":{"key":"Zm9v"}}]}"#,
        1,
    ),
    (
        "/v3/kv/txn",
        r#"{"compare":[{"key":"bm9uZQ==","target":"CREATE","createRevision":0}],
            "success":[{"request_delete_range":{"key":"Zm9v","prev_kv":true}}]}"#,
        1,
    ),
    ("/v3/kv/deleterange", r#"{"key":"Zm9w"}"#, 1),
    ("/v3/watch", r#"{"create_request":{"key":"Zm9v","start_revision":"2","prev_kv":true}}"#, 2),
    ("/v3/watch", r#"{"create_request":{"key":"eA=="}} {"cancel_request":{"watch_id":"0"}}"#, 2),
    ("/v3/lease/grant", r#"{"TTL":"1000","ID":"7"}"#, 1),
    ("/v3/lease/grant", r#"{"TTL":1000,"ID":7}"#, 1),
    ("/v3/kv/put", r#"{"key":"bGVhc2Vk","lease":"7"}"#, 1),
    // The stream ends with its last request.
    ("/v3/lease/keepalive", r#"{"ID":"7"} {"ID":"8"}"#, 3),
    ("/v3/kv/lease/leases", "{}", 1),
    ("/v3/kv/lease/timetolive", r#"{"ID":"8"}"#, 1),
    ("/v3/lock/lock", r#"{"name":"bG9jaw==","lease":"7"}"#, 1),
    ("/v3/lock/unlock", r#"{"key":"bG9jay83"}"#, 1),
    ("/v3/election/campaign", r#"{"name":"ZWxlY3Q=","lease":"7","value":"YQ=="}"#, 1),
    ("/v3/election/observe", r#"{"name":"ZWxlY3Q="}"#, 1),
    ("/v3/election/leader", r#"{"name":"eA=="}"#, 1),
    ("/v3/election/resign", "{}", 1),
    ("/v3/lease/revoke", r#"{"ID":"7"}"#, 1),
    ("/v3/kv/lease/revoke", r#"{"ID":"7"}"#, 1),
    ("/v3/kv/compaction", r#"{"revision":"3"}"#, 1),
    ("/v3/kv/compaction", r#"{"revision":"3"}"#, 1),
    ("/v3/maintenance/transfer-leadership", r#"{"targetID":"5"}"#, 1),
    ("/v3/maintenance/alarm", "{}", 1),
    ("/v3/maintenance/alarm", r#"{"action":"DEACTIVATE"}"#, 1),
    ("/v3/maintenance/defragment", "{}", 1),
    ("/v3/maintenance/downgrade", "{}", 1),
    ("/v3/maintenance/downgrade", r#"{"version":"3.3"}"#, 1),
    ("/v3/maintenance/downgrade", r#"{"action":"CANCEL"}"#, 1),
    ("/v3/maintenance/downgrade", r#"{"action":5}"#, 1),
    ("/v3/kv/unknown", "{}", 1),
    ("/v3/cluster/member/remove", r#"{"ID":"5"}"#, 1),
];

#[test]
fn gateway_responses_match_etcd() {
    let Some(etcd) = std::env::var_os("LITTLE_RAFT_ETCD") else {
        return skipped("LITTLE_RAFT_ETCD is not set; run .ci/install-etcd to get a path");
    };
    let etcd = Server::etcd(Path::new(&etcd));
    let ours = Server::single();
    timeouts::block_on(async {
        etcd.wait_until_serving().await;
        ours.wait_until_serving().await;
        etcd.wait_for_cluster_version().await;
    });
    for (path, body, count) in SCRIPT {
        let [expected, actual] = [&etcd, &ours].map(|server| {
            let mut response = post(server, path, body);
            let mut objects: Vec<_> = (0..*count).map_while(|_| response.next()).collect();
            objects.iter_mut().for_each(blank);
            for object in &mut objects {
                // Only Little Raft sets the `error` field, which duplicates the error message for
                // clients of etcd 3.5 and earlier.
                if let Some(fields) = object.as_object_mut() {
                    fields.remove("error");
                }
            }
            (response.code, objects)
        });
        assert_eq!(actual, expected, "{path} {body}\n(ours is left)");
    }
}

impl Server {
    /// Waits until the server has a leader.
    async fn wait_until_serving(&self) {
        let request =
            littleraft_api::etcdserverpb::RangeRequest { key: "key".into(), ..Default::default() };
        let mut kv = self.kv().await;
        eventually_async(async || kv.range(request.clone()).await).await;
    }

    /// Waits until etcd has determined its cluster version, which takes up to 5 s after the first
    /// election. Until then, etcd rejects all downgrade requests.
    async fn wait_for_cluster_version(&self) {
        eventually_async(async || {
            let version = http(self.address(), "/version");
            if version.contains("not_decided") { Err(version) } else { Ok(()) }
        })
        .await;
    }
}

#[test]
fn token_is_accepted_with_and_without_bearer_prefix() {
    let server = Server::single_with(&["--bcrypt-cost=4"]);
    timeouts::block_on(server.wait_until_serving());
    let login = r#"{"name":"root","password":"secret"}"#;
    for (path, body) in [
        ("/v3/auth/user/add", login),
        ("/v3/auth/user/grant", r#"{"user":"root","role":"root"}"#),
        ("/v3/auth/enable", "{}"),
    ] {
        assert_eq!(post(&server, path, body).code, "200", "{path}");
    }
    let response = post(&server, "/v3/auth/authenticate", login).next();
    let response = response.expect("authentication should succeed");
    let token = response["token"].as_str().expect("token should be a string");
    let read = |token: &str| {
        let header = format!("Authorization: {token}\r\n");
        post_with(&header, &server, "/v3/kv/range", r#"{"key":"Zm9v"}"#).code
    };
    assert_eq!(read(token), "200");
    assert_eq!(read(&format!("Bearer {token}")), "200");
    assert_eq!(read(&format!("Bearer {token}x")), "401");
    assert_ne!(read(""), "200");
}

#[test]
fn watch_streams_events_as_they_happen() {
    let server = Server::single();
    timeouts::block_on(server.wait_until_serving());
    let mut watch = post(&server, "/v3/watch", r#"{"create_request":{"key":"Zm9v"}}"#);
    let created = watch.next().expect("stream should continue");
    assert_eq!(created["result"]["created"], json!(true), "{created}");
    for value in ["YQ==", "Yg=="] {
        let put = format!(r#"{{"key":"Zm9v","value":"{value}"}}"#);
        assert_eq!(post(&server, "/v3/kv/put", &put).code, "200");
        let event = watch.next().expect("stream should continue");
        let received = &event["result"]["events"][0]["kv"]["value"];
        assert_eq!(received, value, "{event}");
    }
}

#[test]
fn malformed_requests_are_rejected() {
    let server = Server::single();
    timeouts::block_on(server.wait_until_serving());
    let large = format!(r#"{{"key":"{}"}}"#, "a".repeat(5 << 20));
    let deep = r#"{"success":[{"request_txn":"#.repeat(200);
    for (path, body, code) in [
        ("/v3/kv/put", "x", "400"),
        ("/v3/kv/put", "[1]", "400"),
        ("/v3/kv/put", r#"{"key":"Zm9v""#, "400"),
        ("/v3/kv/put", r#"{"key":"*"}"#, "400"),
        ("/v3/kv/put", r#"{"key":"Zm9v","lease":"x"}"#, "400"),
        ("/v3/kv/put", &large, "400"),
        ("/v3/kv/txn", &deep, "400"),
        ("/v3/watch", "x", "400"),
    ] {
        let mut response = post(&server, path, body);
        let text = response.next().expect("response should have a body");
        let body = &body[..body.len().min(50)];
        assert_eq!(response.code, code, "{path} {body}: {text}");
        assert!(text["message"].is_string(), "{text}");
    }
}

#[test]
fn witness_redirects_clients_to_other_members() {
    let servers = Server::cluster(TWO_AND_A_WITNESS);
    let witness = &servers[2];
    timeouts::block_on(witness.channel());
    let mut response = post(witness, "/v3/kv/range", r#"{"key":"Zm9v"}"#);
    let text = response.next().expect("response should have a body").to_string();
    assert_eq!(response.code, "503", "{text}");
    assert!(text.contains("a witness and has no data: try another"), "{text}");
}

#[test]
fn denied_keep_alive_has_an_error_status() {
    let server = Server::single_with(&["--bcrypt-cost=4"]);
    timeouts::block_on(server.wait_until_serving());
    let guest = r#"{"name":"guest","password":"secret"}"#;
    for (path, body) in [
        ("/v3/lease/grant", r#"{"ID":7,"TTL":600}"#),
        ("/v3/kv/put", r#"{"key":"Zm9v","lease":7}"#),
        ("/v3/auth/user/add", guest),
        ("/v3/auth/user/add", r#"{"name":"root","password":"secret"}"#),
        ("/v3/auth/user/grant", r#"{"user":"root","role":"root"}"#),
        ("/v3/auth/enable", "{}"),
    ] {
        assert_eq!(post(&server, path, body).code, "200", "{path}");
    }
    let response = post(&server, "/v3/auth/authenticate", guest).next().unwrap();
    let header = format!("Authorization: {}\r\n", response["token"].as_str().unwrap());
    let denied = post_with(&header, &server, "/v3/lease/keepalive", r#"{"ID":7}"#);
    assert_eq!(denied.code, "403");
}

//! Tests that no client can use more than its share of the replica's time and memory.

use std::io::{self, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::http::request::Builder;
use futures_util::{StreamExt, stream};
use littleraft_test_support::until;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tower::ServiceExt;

use crate::failure::Failure;
use crate::fixtures::{TestDatabase, code, pipeline_body};
use crate::http::api::ApiOptions;
use crate::statements::client::Caller;
use crate::statements::hrana;
use crate::statements::streams::{Streams, WRITE_IDLE_TIMEOUT};

#[test]
fn infinite_statement_stops_when_the_client_disconnects() {
    let database = TestDatabase::new();
    let address = database.runtime.block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0")
            .await
            .expect("bind should succeed");
        let address = listener.local_addr().expect("listener should be bound");
        let router = database.router.clone();
        tokio::spawn(axum::serve(listener, router).into_future());
        address
    });
    let endless = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) \
        INSERT INTO t SELECT count(*) FROM n";
    let body = pipeline_body(&[
        "INSERT INTO t VALUES (1)",
        endless,
        "INSERT INTO t VALUES (2)",
    ]);
    let head = format!(
        "POST /v2/pipeline HTTP/1.1\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    let mut stream = TcpStream::connect(address).expect("server should be listening");
    stream
        .write_all((head + &body).as_bytes())
        .expect("request should be sent");
    until("the first row is inserted", || !database.rows().is_empty());
    drop(stream);
    // The infinite statement blocks other writers for as long as it runs.
    assert_eq!(
        code(&mut database.session(), "INSERT INTO t VALUES (3)"),
        None
    );
    assert_eq!(database.rows(), [1, 3]);
}

/// SQLite must run only a few VM steps after a disconnect, because each step can call a slow
/// function.
#[test]
fn statement_is_interrupted_promptly_after_disconnect() {
    let database = TestDatabase::new();
    let client = database.client();
    let connection = client.connection.lock();
    let hooks = &client.hooks;
    hooks.set_interrupt(Some(Caller::new()), Duration::from_secs(60));
    let sql = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 50) \
        SELECT count(*) FROM n";
    let result = hooks.for_client(|| connection.query_row(sql, [], |_| Ok(())));
    let code = result.map_err(|error| Failure::from(error).code);
    assert_eq!(code, Err("SQLITE_INTERRUPT"));
}

#[test]
fn partial_bodies_share_a_budget_and_do_not_starve_small_requests() {
    let database = TestDatabase::new();
    let post = |path, body| {
        Request::post(path)
            .body(body)
            .expect("request should be valid")
    };
    let megabyte = Bytes::from(vec![b' '; 1 << 20]);
    database.runtime.block_on(async {
        let router = database.router.clone();
        let mut requests = JoinSet::new();
        for _ in 0..5 {
            let parts = stream::repeat(megabyte.clone())
                .take(60)
                .chain(stream::pending());
            let body = Body::from_stream(parts.map(Ok::<_, io::Error>));
            requests.spawn(router.clone().oneshot(post("/v2/pipeline", body)));
        }
        let first = timeout(Duration::from_secs(30), requests.join_next()).await;
        let Ok(Some(Ok(Ok(rejected)))) = first else {
            panic!("one of the five bodies should be rejected");
        };
        assert_eq!(rejected.status(), 503);
        let small = post("/v2/pipeline", pipeline_body(&["SELECT 1"]).into());
        let Ok(response) = router.oneshot(small).await;
        assert_eq!(response.status(), 200);
    });
}

#[test]
fn response_size_limit_covers_the_whole_pipeline() {
    let database = TestDatabase::new();
    // The first result is small enough to read quickly. The second result would be within the size
    // limit on its own.
    let results = database.pipeline(&[
        "SELECT zeroblob(200000)",
        "SELECT zeroblob(67000000)",
        "SELECT 1",
    ]);
    let codes: Vec<_> = results
        .iter()
        .map(|result| result["code"].as_str())
        .collect();
    assert_eq!(codes, [None, Some("RESPONSE_TOO_LARGE"), None]);
}

#[test]
fn column_names_and_errors_count_toward_the_response_limit() {
    let database = TestDatabase::new();
    let long = "x".repeat(1 << 20);
    let store = |id, sql| json!({ "type": "store_sql", "sql_id": id, "sql": sql });
    let texts = [format!("SELECT 1 AS {long}"), format!("SELECT {long}")];
    for entry in [
        json!({ "type": "execute", "stmt": { "sql_id": 0 } }),
        json!({ "type": "describe", "sql_id": 0 }),
        json!({ "type": "execute", "stmt": { "sql_id": 1 } }),
    ] {
        let mut requests = vec![store(0, &texts[0]), store(1, &texts[1])];
        requests.resize(72, entry.clone());
        let mut session = database.session();
        let handle = |request| {
            let request = serde_json::from_value(request).unwrap();
            hrana::handle(&mut session, &request)
        };
        let results: Vec<_> = requests.into_iter().map(handle).collect();
        let last = serde_json::to_string(&results[71]).unwrap();
        assert!(last.contains("response too large"), "{entry}");
    }
}

#[test]
fn transaction_expires_when_the_stream_limit_is_reached() {
    let database = TestDatabase::new();
    let streams = Streams::new(2);
    let batons: [_; 2] = std::array::from_fn(|_| {
        let mut session = database.session();
        assert_eq!(code(&mut session, "BEGIN"), None);
        streams
            .put(session)
            .expect("session with a transaction should get a baton")
    });
    let codes = batons.map(|baton| streams.take(&baton, 0).err().map(|failure| failure.code));
    assert_eq!(codes, [None, Some("STREAM_EXPIRED")]);
}

#[test]
fn write_transaction_expires_after_the_configured_idle_time() {
    let database = TestDatabase::new();
    let streams = Streams::new(2);
    let minute = Duration::from_secs(60);
    for (write_timeout, idle_seconds, survives) in [
        (WRITE_IDLE_TIMEOUT, 4, true),
        (WRITE_IDLE_TIMEOUT, 6, false),
        (minute, 59, true),
        (minute, 61, false),
    ] {
        let mut session = database.session();
        assert_eq!(code(&mut session, "BEGIN IMMEDIATE"), None);
        let before = Instant::now();
        let baton = streams.put(session);
        let after = Instant::now();
        let since = if survives { before } else { after };
        streams.expire(since + Duration::from_secs(idle_seconds), write_timeout);
        let session = streams.take(&baton.unwrap(), 0);
        let commits = session.is_ok_and(|mut session| code(&mut session, "COMMIT").is_none());
        assert_eq!(commits, survives, "{idle_seconds} s");
    }
}

#[test]
fn stream_keeps_its_settings_between_requests() {
    let database = TestDatabase::new();
    let streams = Streams::new(1);
    for (name, custom, default) in [
        ("foreign_keys", "OFF", "ON"),
        ("analysis_limit", "100", "0"),
        ("busy_timeout", "100", "5000"),
        ("read_uncommitted", "ON", "OFF"),
        ("case_sensitive_like", "ON", "OFF"),
        ("defer_foreign_keys", "ON", "OFF"),
        ("ignore_check_constraints", "ON", "OFF"),
        ("legacy_alter_table", "ON", "OFF"),
        ("recursive_triggers", "ON", "OFF"),
        ("reverse_unordered_selects", "ON", "OFF"),
    ] {
        let mut session = database.session();
        assert_eq!(
            code(&mut session, &format!("PRAGMA {name} = {custom}")),
            None
        );
        let baton = streams.put(session).expect(name);
        let mut session = streams.take(&baton, 0).expect("stream should be stored");
        // A stream with default settings is not stored, so it cannot expire.
        let reset = code(&mut session, &format!("PRAGMA {name} = {default}"));
        assert_eq!((reset, streams.put(session)), (None, None), "{name}");
    }
}

#[test]
fn unknown_read_consistency_is_rejected() {
    let database = TestDatabase::new();
    for (values, status) in [
        (&["stale"][..], 200),
        (&["strong"], 400),
        (&[""], 400),
        (&["stale", "strong"], 400),
    ] {
        let request = Request::post("/v2/pipeline");
        let request = (values.iter()).fold(request, |builder, value| {
            builder.header(super::api::READS, *value)
        });
        let request = request.body(pipeline_body(&["SELECT 1"]).into()).unwrap();
        assert_eq!(database.send_request(request).0, status, "{values:?}");
    }
}

#[test]
fn backup_limit_does_not_block_the_operator() {
    let operator = "the-token-of-the-operator";
    let tenant = "the-token-of-the-tenant";
    let database = TestDatabase::with(ApiOptions {
        tokens: vec![operator.to_owned()],
        ..ApiOptions::default()
    });
    let insert = "INSERT INTO t VALUES (zeroblob(2000000))";
    assert_eq!(code(&mut database.session(), insert), None);
    let send = |request: Builder, token: &str, body: String| {
        let request = request.header("authorization", format!("Bearer {token}"));
        let request = request.body(Body::from(body)).unwrap();
        let response = database.router.clone().oneshot(request);
        let response = async { timeout(Duration::from_secs(30), response).await };
        let response = database.runtime.block_on(response);
        response.expect("request should not hang").unwrap()
    };
    let configure = Request::post("/v1/namespaces/default/config");
    let config = format!(r#"{{"token":"{tenant}"}}"#);
    assert_eq!(send(configure, operator, config).status(), 200);

    let backup = |token| send(Request::get("/file"), token, String::new());
    let unread = [tenant; 4].map(backup);
    assert!(unread.iter().all(|response| response.status() == 200));
    assert_eq!(backup(tenant).status(), 503);
    assert_eq!(backup(operator).status(), 200);
}

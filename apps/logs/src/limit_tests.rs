//! Tests that oversized, incomplete or invalid requests do not affect other clients.

use std::future::pending;
use std::io::Write;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use flate2::Compression;
use flate2::write::{GzEncoder, ZlibEncoder};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::sync::oneshot;
use tokio::time::{pause, sleep, timeout};

use crate::body::BODY_BYTES_MAX;
use crate::fixtures::{Client, FORM, line};
use crate::line::{Batch, Labels, Line, Record, Time};
use crate::logs::{IsCanceled, Logs, Retention, SelectError};
use crate::memory::BUDGET_BYTES;
use crate::port::Server;
use crate::tenant::Tenants;
use crate::users::Users;

/// Only used with a paused clock.
const HOUR: Duration = Duration::from_secs(3_600);
const JSON: (&str, &str) = ("content-type", "application/json");
const PUSH: &str = "POST /loki/api/v1/push HTTP/1.1\r\nHost: localhost\r\n";
const TAIL: &str = "GET /loki/api/v1/tail?query=%7B%7D HTTP/1.1\r\nHost: localhost\r\n\
    Connection: upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
    Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n";

/// Opens an in-memory connection and sends `sent`.
async fn connect(client: &Client, sent: &str) -> DuplexStream {
    let server = Server {
        service: Arc::clone(&client.service),
        router: client.router.clone(),
        is_relp_local: false,
    };
    let (mut client_io, server_io) = duplex(4_096);
    tokio::spawn(server.serve_connection(server_io, ([127, 0, 0, 1], 1).into(), pending()));
    // The server may close the connection early.
    let _ = client_io.write_all(sent.as_bytes()).await;
    client_io
}

/// Reads until the server closes the connection.
async fn read_to_end(mut connection: DuplexStream) -> String {
    let mut bytes = Vec::new();
    connection.read_to_end(&mut bytes).await.unwrap();
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Sends one RELP message and returns whether it was acknowledged.
pub async fn send_relp(client: &Client, text: &str) -> bool {
    let sent = format!("1 syslog {} {text}\n2 close 0\n", text.len());
    let response = read_to_end(connect(client, &sent).await).await;
    response.contains("200 OK")
}

/// Opens a tail connection.
async fn open_tail(client: &Client) -> DuplexStream {
    let mut connection = connect(client, TAIL).await;
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(connection.read_u8().await.unwrap());
    }
    assert!(head.starts_with(b"HTTP/1.1 101"));
    connection
}

/// Returns a store with lines of one stream in several chunks.
fn logs(labels: &Labels, lines: Time) -> Logs {
    let retention = Retention {
        age: Time::MAX,
        bytes: 16 << 20,
    };
    let mut logs = Logs::default();
    for time in 0..lines {
        let line = Record {
            time,
            ..Record::default()
        };
        let batch = Batch {
            streams: vec![(labels.clone(), vec![line])],
            ..Batch::default()
        };
        logs.push(0, batch, retention);
    }
    logs
}

#[tokio::test]
async fn http_body_is_not_parsed_as_relp() {
    let client = Client::new();
    let frame = "1 syslog 5 hello\n";
    let head = "POST / HTTP/1.1\r\nHost: localhost\r\nConnection: close";
    let post = format!("{head}\r\nContent-Length: {}\r\n\r\n{frame}", frame.len());
    let response = read_to_end(connect(&client, &post).await).await;
    assert!(response.starts_with("HTTP/1.1 404"), "{response}");
    assert_eq!(client.texts().await, [""; 0]);
}

#[tokio::test]
async fn identical_syslog_messages_are_all_stored() {
    let client = Client::new();
    let time = chrono::DateTime::from_timestamp_nanos(client.service.time() as i64);
    let message = format!("<13>1 {} one mail - - - sent", time.to_rfc3339());
    assert!(send_relp(&client, &message).await && send_relp(&client, &message).await);
    assert_eq!(client.texts().await, ["sent", "sent"]);
}

#[tokio::test]
async fn only_retransmitted_syslog_messages_are_dropped() {
    let client = Client::new();
    for (uuid, host, text) in [
        ("", "one", "a"),
        ("", "one", "a"),
        ("", "one", "b"),
        ("7", "one", "c"),
        ("7", "one", "d"),
        ("7", "two", "d"),
        ("7", "one", "c"),
        ("8", "one", "c"),
    ] {
        let message = format!(r#"<13>1 - {host} mail - - [little-raft uuid="{uuid}"] {text}"#);
        assert!(send_relp(&client, &message).await);
    }
    let mut texts = client.texts().await;
    texts.sort();
    assert_eq!(texts, ["a", "a", "b", "c", "c", "d", "d"]);
}

#[tokio::test]
async fn idle_clients_are_disconnected() {
    let client = Client::new();
    // Until the cluster has a policy, requests wait for the replica, which uses real time.
    assert!(send_relp(&client, "first").await);
    client.texts().await;
    tokio::time::pause();
    let half_a_body = format!("{PUSH}Content-Length: 100\r\n\r\nhalf");
    let idle = "GET /ready HTTP/1.1\r\nHost: localhost\r\n\r\n";
    for sent in ["", PUSH, &half_a_body, idle, "1 syslog 100 half"] {
        let ended = timeout(HOUR, read_to_end(connect(&client, sent).await)).await;
        assert!(ended.is_ok(), "{sent:?}");
    }
    // rsyslog keeps its connection open while it is idle.
    let idle = connect(&client, "1 open 0\n").await;
    assert!(timeout(HOUR, read_to_end(idle)).await.is_err());
}

#[tokio::test]
async fn partial_messages_share_the_memory_budget() {
    let client = Client::new();
    let now = client.service.time();
    let large = "x".repeat(200_000);
    // The remaining memory budget is enough for one large message, which is held in memory both as
    // a body and as a command.
    let mut others = client.service.memory.permit();
    others.grow(BUDGET_BYTES - 400_000).unwrap();
    let half = "x".repeat(500_000);
    for head in [
        &format!("{PUSH}Content-Length: 1000000\r\n\r\n"),
        "1 syslog 1000000 ",
    ] {
        let mut unfinished = connect(&client, &format!("{head}{half}")).await;
        assert_eq!(client.push(&line("mail", now, &large)).await.0, 503);
        assert!(!send_relp(&client, &large).await);
        assert_eq!(client.push(&line("mail", now, "small")).await.0, 204);
        assert!(send_relp(&client, "small").await);
        unfinished.shutdown().await.unwrap();
        read_to_end(unfinished).await;
        assert_eq!(client.push(&line("mail", now, &large)).await.0, 204);
    }
}

#[tokio::test]
async fn size_limit_applies_after_authentication_and_decompression() {
    let mut bomb = GzEncoder::new(Vec::new(), Compression::fast());
    bomb.write_all(&vec![b' '; BODY_BYTES_MAX + 1]).unwrap();
    let bomb = bomb.finish().unwrap();
    let client = Client::with_users(Some(Users::parse("ann:secret").unwrap()));
    for (authorization, status) in [("Bearer guessed", 401), ("Bearer secret", 413)] {
        let headers = [
            JSON,
            ("content-encoding", "gzip"),
            ("authorization", authorization),
        ];
        assert_eq!(client.post("push", &headers, &bomb).await.0, status);
    }
}

#[tokio::test]
async fn no_part_of_a_compressed_body_is_dropped() {
    let client = Client::new();
    let body = |text| line("mail", client.service.time(), text).to_string();
    let gzip = |part: &str| {
        let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
        gzip.write_all(part.as_bytes()).unwrap();
        gzip.finish().unwrap()
    };
    let deflate = |part: &str| {
        let mut deflate = ZlibEncoder::new(Vec::new(), Compression::fast());
        deflate.write_all(part.as_bytes()).unwrap();
        deflate.finish().unwrap()
    };
    let one = body("one");
    for (encoding, parts, status) in [
        ("gzip", [gzip(&one[..9]), gzip(&one[9..])], 204),
        ("gzip", [gzip(&body("two")), b"more".to_vec()], 400),
        ("deflate", [deflate(&body("three")), Vec::new()], 204),
        ("deflate", [deflate(&body("four")), deflate("more")], 400),
    ] {
        let headers = [JSON, ("content-encoding", encoding)];
        let response = client.post("push", &headers, &parts.concat()).await;
        assert_eq!(response.0, status, "{encoding}: {}", response.1);
    }
    assert_eq!(client.texts().await, ["one", "three"]);
}

#[tokio::test]
async fn query_size_is_limited() {
    let client = Client::new();
    let pods: Vec<_> = (0..2_000)
        .map(|pod| format!("{pod}-shop-backend-{pod}"))
        .collect();
    for (form, status) in [
        (format!("query={{{}a=``}}", "a=~`a`,".repeat(32)), 200),
        (format!("query={{{}a=``}}", "a=~`a`,".repeat(33)), 400),
        ("query={a=~`.{1000}`}".to_owned(), 200),
        (format!("query={{a=~`{}`}}", pods.join("|")), 200),
        (r"query={a=~`\pL{100}`}".to_owned(), 400),
        ("match[]={a=~`a`}&".repeat(33), 400),
        (format!("query={{}}{}", "!=`a`".repeat(20_000)), 413),
    ] {
        let response = client.post("series", &[FORM], form.as_bytes()).await;
        assert_eq!(response.0, status, "{}", response.1);
    }
}

#[test]
fn response_size_is_limited() {
    let labels = Labels::from_iter([("app".to_owned(), "x".repeat(16_000))]);
    let logs = logs(&labels, 40_000);
    let select = |limit| logs.select(0..Time::MAX, false, limit, |_| true, |_| true, &|| false);
    assert_eq!(select(1_000).unwrap().len(), 1_000);
    assert!(matches!(select(40_000), Err(SelectError::TooLarge)));
}

#[test]
fn select_stops_when_the_client_disconnects() {
    let logs = logs(&Labels::default(), 20_000);
    let visited = AtomicUsize::new(0);
    let predicate = |_: &_| visited.fetch_add(1, Ordering::Relaxed) == usize::MAX;
    let is_canceled = || visited.load(Ordering::Relaxed) >= 10;
    let found = logs.select(0..Time::MAX, false, 1, |_| true, predicate, &is_canceled);
    assert!(matches!(found, Err(SelectError::Canceled)));
    assert_eq!(visited.into_inner(), 10);
}

#[tokio::test]
async fn read_detects_a_disconnected_client() {
    let client = Client::new();
    let (start_sender, started) = oneshot::channel();
    let (end_sender, ended) = oneshot::channel();
    let (resume, resumed) = mpsc::channel();
    let inspect = move |_: &Logs, is_canceled: IsCanceled<'_>| {
        start_sender.send(is_canceled()).unwrap();
        resumed.recv().unwrap();
        end_sender.send(is_canceled()).unwrap();
        Ok(())
    };
    tokio::select! {
        read = client.service.read(Tenants::default(), inspect) => {
            panic!("read finished too early: {read:?}")
        }
        is_canceled = started => assert_eq!(is_canceled, Ok(false)),
    }
    resume.send(()).unwrap();
    assert_eq!(ended.await, Ok(true));
}

#[tokio::test]
async fn stalled_tail_client_is_disconnected() {
    let client = Client::new();
    let _connection = open_tail(&client).await;
    let large = line("mail", client.service.time(), &"x".repeat(200_000));
    assert_eq!(client.push(&large).await.0, 204);
    pause();
    sleep(HOUR).await;
    assert_eq!(client.service.new_lines.receiver_count(), 0);
}

#[tokio::test]
async fn tail_is_disconnected_instead_of_skipping_lines() {
    let client = Client::new();
    let connection = open_tail(&client).await;
    let after_gap = Line {
        number: 2,
        labels: Arc::default(),
        record: Arc::default(),
    };
    assert!(client.service.new_lines.send([after_gap].into()).is_ok());
    pause();
    assert_eq!(
        timeout(HOUR, read_to_end(connection)).await.as_deref(),
        Ok("")
    );
}

#[tokio::test]
async fn tail_rejects_large_client_messages() {
    let client = Client::new();
    let mut connection = open_tail(&client).await;
    // The header of a 65,535-byte binary frame.
    let head = [0x82, 0xfe, 0xff, 0xff, 0, 0, 0, 0];
    connection.write_all(&head).await.unwrap();
    pause();
    assert!(timeout(HOUR, read_to_end(connection)).await.is_ok());
}

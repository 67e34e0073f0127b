//! Tests that no client waits silently on a replica that has lost its cluster.

use std::time::Duration;

use axum::body::Body;
use axum::http::Request;
use futures_util::StreamExt;
use futures_util::future::join_all;
use littleraft::transport::MemoryCluster;
use littleraft_test_support::eventually_async;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::{MaybeTlsStream, WebSocketStream, connect_async};

use crate::fixtures::{Client, line};
use crate::limit_tests::send_relp;

type Tail = WebSocketStream<MaybeTlsStream<TcpStream>>;

/// Opens a tail on a replica of a new cluster, and then partitions that replica. Returns `None` if
/// a busy host has interfered.
async fn isolate_with_tail() -> Option<(Client, Tail)> {
    let cluster = MemoryCluster::new();
    let [client, _peer] = [1, 2].map(|id| Client::member(&cluster, id, 2, None));
    let body = line("shop", client.service.time(), "x");
    client.push_until_accepted(&body).await;
    let address = client.listen().await;
    let url = format!("ws://{address}/loki/api/v1/tail?query=%7B%7D");
    let (mut socket, _) = connect_async(url).await.ok()?;
    let is_open = socket.next().await?.ok()?.is_text();
    cluster.isolate(1);
    // Slow replies raise the election timeout, and with it the time until the replica reports its
    // isolation. That time could then exceed the timeout of a push.
    let is_prompt = client.service.status().election_timeout <= Duration::from_secs(2);
    (is_open && is_prompt).then_some((client, socket))
}

#[tokio::test]
async fn isolated_replica_fails_all_waiting_clients() {
    let setup = eventually_async(async || isolate_with_tail().await.ok_or("the host is busy"));
    let setup = timeout(Duration::from_secs(120), setup).await;
    let (client, mut socket) = setup.expect("tail should open");
    let body = line("shop", client.service.time(), "x");
    // Most of these queries wait for a reader thread.
    let queries = (0..30).map(|_| {
        let request = Request::get("/loki/api/v1/labels").body(Body::empty());
        client.send_request(request.unwrap())
    });
    let push = client.push(&body);
    let syslog = send_relp(&client, "y");
    let all = async { tokio::join!(socket.next(), push, syslog, join_all(queries)) };
    let (tail, push, is_acknowledged, queries) = timeout(Duration::from_secs(40), all)
        .await
        .expect("all clients should receive an error");
    let Some(Ok(Message::Close(Some(close)))) = tail else {
        panic!("tail should be closed with a reason: {tail:?}");
    };
    assert!(close.reason.contains("lost contact"), "{close}");
    assert!(push.0 == 503 && push.1.contains("lost contact"), "{push:?}");
    assert!(!is_acknowledged);
    assert!(queries.iter().all(|(status, _)| *status == 503));
}

//! Tests that no client waits silently on a replica that has lost its cluster.

use std::time::Duration;

use axum::body::Body;
use axum::http::Request;
use futures_util::StreamExt;
use futures_util::future::join_all;
use littleraft::transport::MemoryCluster;
use tokio::time::timeout;
use tokio_tungstenite::connect_async;
use tokio_tungstenite::tungstenite::Message;

use crate::http::{Client, line};
use crate::limit_tests::relp;

#[tokio::test]
async fn isolated_replica_fails_all_waiting_clients() {
    let cluster = MemoryCluster::new();
    let [client, _peer] = [1, 2].map(|id| Client::member(&cluster, id, 2, None));
    let body = line("shop", client.service.time(), "x");
    while client.push(&body).await.0 != 204 {}
    let address = client.listen().await;
    let url = format!("ws://{address}/loki/api/v1/tail?query=%7B%7D");
    let (mut socket, _) = connect_async(url).await.unwrap();
    assert!(socket.next().await.unwrap().unwrap().is_text());
    client.texts().await;

    cluster.isolate(1);
    // Most of these queries wait for a reader thread.
    let queries = [(); 30].map(|()| {
        let request = Request::get("/loki/api/v1/labels").body(Body::empty());
        client.send_request(request.unwrap())
    });
    let (push, syslog) = (client.push(&body), relp(&client, "y"));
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

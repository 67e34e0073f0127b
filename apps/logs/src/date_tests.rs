//! Tests of hosts whose date differs from cluster time or from the date of other hosts.

use std::sync::atomic::Ordering;

use littleraft::transport::MemoryCluster;
use littleraft_test_support::eventually_async;

use crate::fixtures::{Client, line};
use crate::logs::HOUR;

const MONTH: u64 = 30 * 24 * HOUR;

/// Pushes a line that is large enough to become a chunk.
async fn push_chunk(client: &Client) {
    let body = line("shop", client.service.time(), &"x".repeat(70_000));
    client.push_until_accepted(&body).await;
}

/// Sets the date of a replica that started without lines, and lets it report that date. Returns the
/// number of stored lines.
async fn report_date(client: &Client, offset: u64) -> u64 {
    client.clock_offset.store(offset, Ordering::Relaxed);
    let service = &client.service;
    eventually_async(async || service.report_date(&mut Some((0, None))).await).await;
    stored_lines(client).await
}

async fn stored_lines(client: &Client) -> u64 {
    client.service.local_logs().await.unwrap().size().lines
}

#[tokio::test]
async fn lines_are_validated_and_queried_by_the_date_of_the_host() {
    let client = Client::new();
    let now = client.service.time();
    assert_eq!(client.push(&line("shop", now, "before")).await.0, 204);
    client.clock_offset.store(MONTH, Ordering::Relaxed);
    assert_eq!(
        client.push(&line("shop", now + MONTH, "after")).await.0,
        204
    );
    assert_eq!(client.texts().await, ["after"]);
    client.clock_offset.store(0, Ordering::Relaxed);
    assert_eq!(client.texts().await, ["before"]);
}

#[tokio::test]
async fn lines_are_deleted_only_by_the_date_of_a_majority() {
    let cluster = MemoryCluster::new();
    let clients = [1, 2, 3].map(|id| Client::member(&cluster, id, 3, None));
    push_chunk(&clients[0]).await;
    // Each host in turn has a wrong date, which is then corrected.
    for client in &clients {
        assert_eq!(report_date(client, MONTH).await, 1);
        assert_eq!(report_date(client, 0).await, 1);
    }
    eventually_async(async || {
        report_date(&clients[0], MONTH).await;
        match report_date(&clients[1], MONTH).await {
            0 => Ok(()),
            count => Err(format!("{count} lines remain")),
        }
    })
    .await;
}

#[tokio::test]
async fn expired_lines_are_kept_until_a_line_arrives() {
    let client = Client::new();
    push_chunk(&client).await;
    client.clock_offset.store(MONTH, Ordering::Relaxed);
    let mut at_startup = None;
    client.service.report_date(&mut at_startup).await.unwrap();
    assert_eq!(stored_lines(&client).await, 1);
    // The new line replaces the expired one.
    push_chunk(&client).await;
    client.service.report_date(&mut at_startup).await.unwrap();
    assert_eq!(stored_lines(&client).await, 1);
}

#[tokio::test]
async fn line_from_the_future_does_not_block_retention() {
    let client = Client::new();
    for offset in [2 * MONTH, 0] {
        client.clock_offset.store(offset, Ordering::Relaxed);
        push_chunk(&client).await;
    }
    assert_eq!(report_date(&client, MONTH).await, 1);
}

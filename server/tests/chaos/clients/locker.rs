//! A client that acquires a lock and fences its writes with the lock key. It sometimes sleeps past
//! its lease's expiry and then continues writing.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use littleraft_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use littleraft_api::etcdserverpb::kv_client::KvClient;
use littleraft_api::etcdserverpb::request_op::Request;
use littleraft_api::etcdserverpb::{Compare, PutRequest, RequestOp, TxnRequest};
use littleraft_api::lock::lock_client::LockClient;
use littleraft_api::lock::{LockRequest, LockResponse, UnlockRequest};
use littleraft_launcher::client::{Client, timed};
use tonic::Status;

use super::REQUEST_TIMEOUT;
use super::failover::FailoverClient;
use super::lease::{grant, keep_alive};
use crate::rules::fencing::Acquisition;

/// The minimum TTL that servers grant, in seconds.
const TTL: i64 = 2;
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);
const RENEWAL: Duration = Duration::from_millis(500);
const WRITES: u64 = 10;

/// The client's behavior after writing.
#[derive(Clone, Copy)]
enum End {
    Unlock,
    /// Simulates a client crash, after which the lock is released only when the lease expires.
    Crash,
    /// Sleeps long enough for another client to acquire the lock, and then tries to write again.
    Sleep,
}

/// Acquires the lock repeatedly, and returns the revisions at which it was held.
pub async fn hold_and_write(mut failover_client: FailoverClient) -> Vec<Acquisition> {
    let stop = failover_client.stop_token();
    let mut acquisitions = Vec::new();
    let holding = async {
        loop {
            if let Some((key, guard)) = take(&mut failover_client, &mut acquisitions).await {
                hold(&mut failover_client, key, guard, &mut acquisitions).await;
            }
            failover_client.pause(10, 100).await;
        }
    };
    stop.run_until_cancelled(holding).await;
    acquisitions
}

async fn hold(
    failover_client: &mut FailoverClient,
    key: Bytes,
    guard: i64,
    acquisitions: &mut Vec<Acquisition>,
) {
    write(failover_client, &key, guard, acquisitions).await;
    match failover_client.rng.choice([End::Unlock, End::Crash, End::Sleep]).unwrap() {
        End::Unlock => unlock(failover_client, key).await,
        End::Crash => {}
        End::Sleep => {
            failover_client.pause(2_000, 4_000).await;
            write(failover_client, &key, guard, acquisitions).await;
        }
    }
}

/// Waits for the lock, and returns the lock key and its creation revision.
async fn take(
    failover_client: &mut FailoverClient,
    acquisitions: &mut Vec<Acquisition>,
) -> Option<(Bytes, i64)> {
    let lease = grant(&failover_client.server(), TTL).await;
    let lease = failover_client.check_response(lease).ok()?.id;
    let locked = lock(&failover_client.server(), lease).await;
    let LockResponse { header, key } = failover_client.check_response(locked).ok()?;
    let name = String::from_utf8_lossy(&key);
    let found = failover_client.server().get(&name, REQUEST_TIMEOUT).await;
    let guard = failover_client.check_response(found).ok()??.create_revision;
    acquisitions.push(Acquisition { revision: header?.revision, guard });
    Some((key, guard))
}

/// Waits for the lock while keeping the lease alive.
async fn lock(server: &Client, lease: i64) -> Result<LockResponse, Status> {
    let mut locks = LockClient::new(server.channel());
    let request = LockRequest { name: "lock".into(), lease };
    let mut locked = pin!(timed(QUEUE_TIMEOUT, locks.lock(request)));
    loop {
        tokio::select! {
            locked = &mut locked => return locked,
            () = tokio::time::sleep(RENEWAL) => drop(keep_alive(server, lease).await?),
        }
    }
}

async fn unlock(failover_client: &mut FailoverClient, key: Bytes) {
    let mut locks = LockClient::new(failover_client.server().channel());
    let unlocked = timed(REQUEST_TIMEOUT, locks.unlock(UnlockRequest { key })).await;
    // If the unlock request fails, the lock is released when the lease expires.
    drop(failover_client.check_response(unlocked));
}

/// Performs writes that succeed only while the lock key is unchanged.
async fn write(
    failover_client: &mut FailoverClient,
    key: &Bytes,
    guard: i64,
    acquisitions: &mut Vec<Acquisition>,
) {
    for _ in 0..WRITES {
        let mut kv = KvClient::new(failover_client.server().channel());
        let written = timed(REQUEST_TIMEOUT, kv.txn(guarded(key, guard))).await;
        if let Ok(written) = failover_client.check_response(written)
            && written.succeeded
        {
            acquisitions.push(Acquisition {
                revision: written.header.expect("response should have a header").revision,
                guard,
            });
        }
        failover_client.pause(10, 100).await;
    }
}

fn guarded(key: &Bytes, guard: i64) -> TxnRequest {
    let is_holder = Compare {
        key: key.clone(),
        target: CompareTarget::Create.into(),
        result: CompareResult::Equal.into(),
        target_union: Some(TargetUnion::CreateRevision(guard)),
        ..Compare::default()
    };
    let put = PutRequest { key: "guarded".into(), ..PutRequest::default() };
    let put = RequestOp { request: Some(Request::RequestPut(put)) };
    TxnRequest { compare: vec![is_holder], success: vec![put], failure: Vec::new() }
}

//! A client that attaches keys to leases, renews them for a while, and records when they expire.

use std::time::Duration;

use little_raft_api::etcdserverpb::PutRequest;
use little_raft_api::etcdserverpb::kv_client::KvClient;
use little_raft_cli::demo::client::{Outcome, timed};

use super::REQUEST_TIMEOUT;
use super::lease::{grant, keep_alive};
use super::roamer::FailoverClient;
use crate::rules::leases::Lease;

/// The range of TTLs, in seconds.
const TTL: (u64, u64) = (2, 3);
const RENEWALS_MAX: u64 = 3;
/// When to renew a lease, as a percentage of its TTL.
const RENEWED_AT: (u64, u64) = (10, 80);

/// Acquires leases one after another and returns their histories.
pub async fn rent(mut roamer: FailoverClient, number: usize) -> Vec<Lease> {
    let (end, mut all) = (roamer.end(), Vec::new());
    let renting = async {
        for attempt in 0.. {
            // Use a new key for each attempt, because a timed-out put could still attach the old
            // key to another lease.
            let key = format!("lease/{number}/{attempt}");
            if let Some((id, lease)) = begin(&mut roamer, key).await {
                all.push(lease);
                live(&mut roamer, id, all.last_mut().expect("a lease was just pushed")).await;
            }
            roamer.pause(0, 100).await;
        }
    };
    end.run_until_cancelled(renting).await;
    all
}

/// Grants a lease and attaches `key`. Returns `None` unless both steps are confirmed.
async fn begin(roamer: &mut FailoverClient, key: String) -> Option<(i64, Lease)> {
    let ttl = roamer.random.between(TTL.0, TTL.1) as i64;
    let sent = roamer.now();
    let granted = grant(&roamer.server(), ttl).await;
    let granted = roamer.check_response(granted).ok()?;
    let renewed = (sent, roamer.now());
    let put = PutRequest {
        key: key.clone().into(),
        lease: granted.id,
        ..PutRequest::default()
    };
    let mut kv = KvClient::new(roamer.server().channel());
    let put = timed(REQUEST_TIMEOUT, kv.put(put)).await;
    roamer.check_response(put).ok()?;
    let lease = Lease {
        key,
        ttl: Duration::from_secs(granted.ttl as u64),
        renewed,
        has_unknown_renewals: false,
        there: None,
        gone: None,
    };
    Some((granted.id, lease))
}

/// Renews the lease a few times, and polls its key until it is deleted.
async fn live(roamer: &mut FailoverClient, id: i64, lease: &mut Lease) {
    let mut renewals = roamer.random.below(RENEWALS_MAX + 1);
    let mut renew_at = lease.next_renewal(roamer);
    while lease.gone.is_none() {
        if renewals > 0 && roamer.now() >= renew_at {
            renewals -= 1;
            renew(roamer, id, lease).await;
            renew_at = lease.next_renewal(roamer);
        } else {
            look(roamer, lease).await;
        }
        roamer.pause(50, 150).await;
    }
}

async fn renew(roamer: &mut FailoverClient, id: i64, lease: &mut Lease) {
    let sent = roamer.now();
    let renewed = keep_alive(&roamer.server(), id).await;
    match roamer.check_response(renewed) {
        Ok(0) => lease.gone = Some(roamer.now()),
        Ok(_) => lease.renewed = (sent, roamer.now()),
        Err(status) => {
            let was_done = !matches!(
                Outcome::of_failed(&status),
                Outcome::Refused | Outcome::Unsent
            );
            lease.has_unknown_renewals |= was_done;
        }
    }
}

async fn look(roamer: &mut FailoverClient, lease: &mut Lease) {
    let sent = roamer.now();
    let found = roamer.server().get(&lease.key, REQUEST_TIMEOUT).await;
    match roamer.check_response(found) {
        Ok(Some(_)) => lease.there = Some(sent),
        Ok(None) => lease.gone = Some(roamer.now()),
        Err(_) => {}
    }
}

impl Lease {
    fn next_renewal(&self, roamer: &mut FailoverClient) -> Duration {
        let percent = roamer.random.between(RENEWED_AT.0, RENEWED_AT.1) as u32;
        self.renewed.0 + self.ttl * percent / 100
    }
}

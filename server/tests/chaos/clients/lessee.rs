//! A client that attaches keys to leases, renews the leases for a while, and records when they
//! expire.

use std::ops::RangeInclusive;
use std::time::Duration;

use littleraft_api::etcdserverpb::PutRequest;
use littleraft_api::etcdserverpb::kv_client::KvClient;
use littleraft_launcher::client::{Outcome, timed};

use super::REQUEST_TIMEOUT;
use super::failover::FailoverClient;
use super::lease::{grant, keep_alive};
use crate::rules::leases::Lease;

/// The range of TTLs, in seconds.
const TTL: RangeInclusive<u64> = 2..=3;
const RENEWALS_MAX: u64 = 3;
/// When to renew a lease, as a percentage of its TTL.
const RENEWAL_PERCENT: RangeInclusive<u64> = 10..=80;

/// Acquires leases one after another and returns their histories.
pub async fn hold_leases(mut failover_client: FailoverClient, number: usize) -> Vec<Lease> {
    let stop = failover_client.stop_token();
    let mut all = Vec::new();
    let leasing = async {
        for attempt in 0..u64::MAX {
            // Use a new key for each attempt, because a put that timed out may still take effect
            // and attach its key to an earlier lease.
            let key = format!("lease/{number}/{attempt}");
            if let Some((id, lease)) = acquire(&mut failover_client, key).await {
                all.push(lease);
                renew_until_expired(
                    &mut failover_client,
                    id,
                    all.last_mut().expect("a lease was just pushed"),
                )
                .await;
            }
            failover_client.pause(0, 100).await;
        }
    };
    stop.run_until_cancelled(leasing).await;
    all
}

/// Grants a lease and attaches `key`. Returns `None` unless both steps are confirmed.
async fn acquire(failover_client: &mut FailoverClient, key: String) -> Option<(i64, Lease)> {
    let ttl = failover_client.rng.u64(TTL) as i64;
    let sent = failover_client.now();
    let granted = grant(&failover_client.server(), ttl).await;
    let granted = failover_client.check_response(granted).ok()?;
    let confirmed = failover_client.now();
    let put = PutRequest { key: key.clone().into(), lease: granted.id, ..PutRequest::default() };
    let mut kv = KvClient::new(failover_client.server().channel());
    let put = timed(REQUEST_TIMEOUT, kv.put(put)).await;
    failover_client.check_response(put).ok()?;
    let lease = Lease {
        key,
        ttl: Duration::from_secs(granted.ttl as u64),
        renewal_sent_at: sent,
        renewal_confirmed_at: confirmed,
        has_unknown_renewals: false,
        last_present_at: None,
        absent_at: None,
    };
    Some((granted.id, lease))
}

/// Renews the lease a few times, and polls its key until it is deleted.
async fn renew_until_expired(failover_client: &mut FailoverClient, id: i64, lease: &mut Lease) {
    let mut renewals = failover_client.rng.u64(..RENEWALS_MAX + 1);
    let mut renew_at = lease.next_renewal(failover_client);
    while lease.absent_at.is_none() {
        if renewals > 0 && failover_client.now() >= renew_at {
            renewals -= 1;
            renew(failover_client, id, lease).await;
            renew_at = lease.next_renewal(failover_client);
        } else {
            observe(failover_client, lease).await;
        }
        failover_client.pause(50, 150).await;
    }
}

async fn renew(failover_client: &mut FailoverClient, id: i64, lease: &mut Lease) {
    let sent = failover_client.now();
    let renewed = keep_alive(&failover_client.server(), id).await;
    match failover_client.check_response(renewed) {
        Ok(0) => lease.absent_at = Some(failover_client.now()),
        Ok(_) => {
            lease.renewal_sent_at = sent;
            lease.renewal_confirmed_at = failover_client.now();
        }
        Err(status) => {
            let may_have_renewed =
                !matches!(Outcome::from_error(&status), Outcome::Rejected | Outcome::Unsent);
            lease.has_unknown_renewals |= may_have_renewed;
        }
    }
}

async fn observe(failover_client: &mut FailoverClient, lease: &mut Lease) {
    let sent = failover_client.now();
    let found = failover_client.server().get(&lease.key, REQUEST_TIMEOUT).await;
    match failover_client.check_response(found) {
        Ok(Some(_)) => lease.last_present_at = Some(sent),
        Ok(None) => lease.absent_at = Some(failover_client.now()),
        Err(_) => {}
    }
}

impl Lease {
    fn next_renewal(&self, failover_client: &mut FailoverClient) -> Duration {
        let percent = failover_client.rng.u64(RENEWAL_PERCENT) as u32;
        self.renewal_sent_at + self.ttl * percent / 100
    }
}

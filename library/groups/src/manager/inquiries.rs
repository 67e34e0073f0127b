//! Finds out whether a replica without a leader still belongs to its group.
//!
//! All members in its log may have left the group too. Its host therefore sends an inquiry to every
//! known host, and one that has left the group refers it to the members at that time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use littleraft::Replica;
use littleraft::raw::RawStateMachine;
use littleraft_core::{Identity, Instant};

use crate::departure::{Departure, End, Notice};
use crate::error::Error;
use crate::replicas::Replicas;

/// The time without a leader before the first inquiry, and between two inquiries.
const INTERVAL: Duration = Duration::from_secs(2);
/// How long a ping shows that a cluster wants an empty replica.
const CONTACT_LIFETIME: Duration = Duration::from_secs(3);
/// How long referrals are kept while all groups have a leader.
const REFERRAL_LIFETIME: Duration = Duration::from_secs(60);
const REFERRALS_MAX: usize = 1_024;

#[derive(Default)]
pub(super) struct Inquiries {
    /// The groups without a leader.
    groups: BTreeMap<u64, Watch>,
    /// The addresses to which other hosts have referred this one.
    referrals: BTreeSet<String>,
    referred_at: Instant,
}

struct Watch {
    due: Instant,
    contacted_at: Instant,
}

impl Inquiries {
    /// Sets the groups that are `leaderless`, in ascending order.
    pub(super) fn watch(&mut self, now: Instant, leaderless: &[u64]) {
        self.groups.retain(|group, _| leaderless.binary_search(group).is_ok());
        for &group in leaderless {
            // A new replica counts as contacted, because its invitation has preceded it.
            self.groups.entry(group).or_insert(Watch { due: now + INTERVAL, contacted_at: now });
        }
        if self.groups.is_empty() && now >= self.referred_at + REFERRAL_LIFETIME {
            self.referrals.clear();
        }
    }

    pub(super) fn record_contact(&mut self, now: Instant, group: u64) {
        if let Some(watch) = self.groups.get_mut(&group) {
            watch.contacted_at = now;
        }
    }

    /// Returns whether a cluster has recently addressed this host. It may be waiting for the vote
    /// of an empty replica.
    pub(super) fn was_contacted(&self, now: Instant, group: u64) -> bool {
        self.groups.get(&group).is_none_or(|watch| now < watch.contacted_at + CONTACT_LIFETIME)
    }

    pub(super) fn add_referrals(&mut self, now: Instant, addresses: Vec<String>) {
        self.referred_at = now;
        let room = REFERRALS_MAX.saturating_sub(self.referrals.len());
        self.referrals.extend(addresses.into_iter().take(room));
    }

    pub(super) fn send_if_due<M: RawStateMachine>(
        &mut self,
        replicas: &Replicas<M>,
        now: Instant,
        group: u64,
    ) -> Result<(), Error> {
        let Some(watch) = self.groups.get_mut(&group).filter(|watch| now >= watch.due) else {
            return Ok(());
        };
        watch.due = now + INTERVAL;
        let Replicas { directory, node, options, .. } = replicas;
        let unknown = Identity { cluster: 0, replica: options.id.into(), directory_id: 0 };
        let own = directory.identity(group).unwrap_or(unknown);
        if own.joined_cluster().is_none() && replicas.is_awaited(group) {
            return Ok(());
        }
        let mut notices = vec![Notice::Inquiry(own, options.address.clone())];
        let mut addresses = node.endpoint.addresses();
        addresses.extend(self.referrals.iter().cloned());
        // A restored group waits until the old one has ended, wherever that runs now.
        if let Some(last) = directory.departure(group)?
            && last.end == Some(End::Restored)
        {
            addresses.extend(last.addresses.iter().cloned());
            notices.push(Notice::Departure(last));
        }
        addresses.remove(&options.address);
        for address in addresses {
            notices.iter().for_each(|notice| node.endpoint.notify(&address, group, notice));
        }
        Ok(())
    }
}

/// Sends the `asker` at `address` what this host knows about its group.
pub(super) fn answer<M: RawStateMachine>(
    replicas: &Arc<Replicas<M>>,
    group: u64,
    asker: Identity,
    address: String,
) -> Result<(), Error> {
    let node = &replicas.node;
    let replica = node.running(group);
    let departure = replicas.directory.departure(group)?;
    if let Some(departure) = departure.map(|last| last.for_cluster(asker.cluster))
        && (replica.is_none() || departure.ends(asker.cluster))
    {
        node.endpoint.notify(&address, group, &Notice::Departure(departure));
    } else if let Some(replica) = replica.filter(|replica| find_removal(replica, asker).is_some()) {
        let endpoint = node.endpoint.clone();
        node.spawn(async move {
            // This replica may lag. The read shows that it has the membership that added the asker,
            // because that was committed before the asker entered the cluster.
            if replica.read(|_| ()).await.is_ok()
                && let Some(departure) = find_removal(&replica, asker)
            {
                endpoint.notify(&address, group, &Notice::Departure(departure));
            }
        })?;
    }
    Ok(())
}

/// Returns the departure of the `asker`, if the replica's committed membership lacks it.
fn find_removal<M: RawStateMachine>(replica: &Replica<M>, asker: Identity) -> Option<Departure> {
    let status = replica.status();
    let membership = status.settled_membership()?;
    let is_removed = match asker.joined_cluster() {
        Some(cluster) => {
            status.cluster_id == Some(cluster) && !membership.contains(asker.member_id())
        }
        None => membership.member(asker.replica).is_none(),
    };
    let addresses = || membership.members.iter().map(|member| member.address.clone()).collect();
    (is_removed && status.leader.is_some()).then(|| Departure::of(asker, addresses()))
}

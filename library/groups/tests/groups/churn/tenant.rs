//! The life of a group.

use littleraft::membership::MemberChange;
use tokio::time::timeout;

use super::fleet::{Fleet, HOSTS, on_host, retry};
use crate::backups::{back_up, restore};
use crate::common::SECOND;

pub struct Tenant {
    pub group: u64,
    /// In ascending order, and empty once the group has been deleted.
    pub hosts: Vec<u64>,
    pub acknowledged: Vec<String>,
    pub restores: usize,
}

impl Tenant {
    pub fn new(group: u64, hosts: Vec<u64>) -> Self {
        Self { group, hosts, acknowledged: Vec::new(), restores: 0 }
    }

    /// Creates a group, uses it, and perhaps deletes it.
    pub async fn live(fleet: &Fleet, group: u64) -> Self {
        fleet.sleep_up_to(40).await;
        let mut tenant = Self::new(group, three_hosts(fleet));
        tenant.create(fleet).await;
        for step in 0..fleet.cluster.random(6) {
            tenant.write(fleet, format!("{group}-{step}")).await;
            match fleet.cluster.random(5) {
                0 => tenant.restore(fleet).await,
                _ => tenant.move_member(fleet).await,
            }
        }
        if fleet.cluster.random(2) == 0 {
            tenant.delete(fleet).await;
        }
        tenant
    }

    async fn create(&self, fleet: &Fleet) {
        let members = || self.hosts.iter().map(|id| (*id, fleet.cluster.address(*id)));
        retry!(fleet, self.hosts, |groups| groups.create(self.group, members()).ok().map(drop));
        retry!(fleet, self.hosts, |groups| groups.route(self.group)?.read(|_| ()).await.ok());
    }

    pub async fn write(&mut self, fleet: &Fleet, command: String) {
        retry!(fleet, self.hosts, |groups| groups
            .route(self.group)?
            .propose(command.clone())
            .await
            .ok());
        self.acknowledged.push(command);
    }

    /// With five hosts, every other move returns to a former member.
    async fn move_member(&mut self, fleet: &Fleet) {
        let unused: Vec<u64> = HOSTS.into_iter().filter(|id| !self.hosts.contains(id)).collect();
        let (from, to) = (fleet.pick(&self.hosts), fleet.pick(&unused));
        self.hosts.retain(|id| *id != from);
        self.hosts.push(to);
        self.hosts.sort_unstable();
        retry!(fleet, self.hosts, |groups| {
            let replica = groups.route(self.group)?;
            replica.read(|_| ()).await.ok()?;
            let membership = replica.status().membership;
            if membership.member(to).is_none() {
                let change = MemberChange::new().replace(from, to, fleet.cluster.address(to));
                drop(replica.change_members(change.if_version(membership.version)).await);
            }
            membership.member(from).is_none().then_some(())
        });
    }

    pub async fn back_up(&self, fleet: &Fleet) -> Vec<u8> {
        retry!(fleet, self.hosts, |groups| back_up(&groups.route(self.group)?).await)
    }

    /// Undoes a write by restoring the group, on any hosts.
    async fn restore(&mut self, fleet: &Fleet) {
        let backup = self.back_up(fleet).await;
        self.write(fleet, "mistake".into()).await;
        self.acknowledged.pop();
        self.hosts = three_hosts(fleet);
        // The host may have a full disk, or may lose it before it has installed the group.
        loop {
            fleet.sleep_up_to(2).await;
            let Some(new) = restore(&fleet.cluster, self.group, &backup, &self.hosts) else {
                continue;
            };
            self.restores += 1;
            if timeout(300 * SECOND, self.await_cluster(fleet, new)).await.is_ok() {
                return;
            }
        }
    }

    /// Waits until no host serves the old cluster, because it would accept writes.
    async fn await_cluster(&self, fleet: &Fleet, new: u64) {
        for id in HOSTS {
            let expected = self.hosts.contains(&id).then_some(new);
            retry!(fleet, [id], |groups| {
                let own = groups.get(self.group).ok().and_then(|own| own.status().cluster_id);
                (own == expected).then_some(())
            });
        }
    }

    async fn delete(&mut self, fleet: &Fleet) {
        let is_full = fleet.cluster.random(2) == 0;
        if is_full {
            self.hosts.iter().for_each(|id| fleet.cluster.fill_disk(*id));
        }
        retry!(fleet, self.hosts, |groups| groups.delete(self.group).await.ok());
        self.hosts.clear();
        if is_full {
            fleet.cluster.heal();
        }
    }
}

fn three_hosts(fleet: &Fleet) -> Vec<u64> {
    let first = fleet.pick(&HOSTS);
    let mut hosts: Vec<_> = (first..first + 3).map(|id| id % HOSTS.len() as u64 + 1).collect();
    hosts.sort_unstable();
    hosts
}

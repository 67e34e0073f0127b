//! Groups that are created, moved, restored and deleted under random faults, while an operator
//! upgrades their hosts, rolls them back and replaces their disks.

mod fleet;
mod tenant;

use std::path::Path;

use futures_util::future::join_all;
use littleraft_test_support::seeds;
use littleraft_testing::Test;
use littleraft_testing::internal::disk::LOG_DIR;
use tokio::time::{Instant, sleep};

use self::fleet::{Fleet, HOSTS, NEW, app, on_host, retry};
use self::tenant::Tenant;
use crate::backups::restore_on_all;
use crate::common::SECOND;

/// The limits of a host's files without its groups, and of those of each group.
const HOST_BYTES_MAX: usize = 1 << 20;
const GROUP_BYTES_MAX: usize = 256 << 10;

#[tokio::test(start_paused = true)]
async fn groups_keep_their_promises_under_random_faults_and_operations() {
    let test = Test::new(app::<0>()).replicas(HOSTS.len() as u64);
    let test = test.seeds(seeds(2)).time_limit(3_600 * SECOND);
    test.run(async |cluster| {
        let fleet = &Fleet::new(cluster);
        fleet.cluster.inject_faults();
        let lives = join_all((1..=3).map(|group| Tenant::live(fleet, group)));
        let end_faults = async {
            sleep(90 * SECOND).await;
            fleet.cluster.end_faults();
        };
        let (mut tenants, (), ()) = tokio::join!(lives, operate(fleet), end_faults);
        tenants.push(Tenant::new(0, HOSTS.into()));
        check(fleet, &tenants).await;

        match fleet.cluster.random(4) {
            0 => restore_all_hosts(fleet, &tenants).await,
            1 => return check_upgrade(fleet, &mut tenants).await,
            _ => replace_disks(fleet).await,
        }
        check(fleet, &tenants).await;
    })
    .await;
}

/// Upgrades the hosts, and then either finishes the upgrade or rolls it back.
async fn operate(fleet: &Fleet) {
    fleet.roll_out(true, &HOSTS).await;
    fleet.sleep_up_to(30).await;
    match fleet.cluster.random(2) {
        0 => fleet.finish_upgrade().await,
        _ => fleet.roll_out(false, &HOSTS).await,
    }
}

/// Replaces two disks as a rollout does, which relies on nothing but the readiness of a host.
async fn replace_disks(fleet: &Fleet) {
    for id in [fleet.pick(&HOSTS), fleet.pick(&HOSTS)] {
        fleet.cluster.wipe(id);
        HOSTS.iter().filter(|other| **other != id).for_each(|other| fleet.cluster.cut(*other, id));
        fleet.cluster.restart(id).unwrap();
        let update_dns = async {
            fleet.sleep_up_to(30).await;
            fleet.cluster.heal();
        };
        tokio::select! {
            biased;
            () = fleet.await_ready(id) => panic!("host {id} is ready, although no peer has reached it"),
            () = update_dns => fleet.await_ready(id).await,
        }
    }
}

async fn restore_all_hosts(fleet: &Fleet, tenants: &[Tenant]) {
    let tenants: Vec<_> = tenants.iter().filter(|tenant| !tenant.hosts.is_empty()).collect();
    let backups = join_all(tenants.iter().map(|tenant| tenant.back_up(fleet))).await;
    HOSTS.into_iter().for_each(|id| fleet.cluster.wipe(id));
    for (tenant, backup) in tenants.iter().zip(backups) {
        restore_on_all(&fleet.cluster, tenant.group, &backup, &tenant.hosts);
    }
    fleet.cluster.end_faults();
}

async fn check_upgrade(fleet: &Fleet, tenants: &mut [Tenant]) {
    fleet.roll_out(true, &HOSTS).await;
    fleet.finish_upgrade().await;
    for tenant in tenants.iter_mut().filter(|tenant| !tenant.hosts.is_empty()) {
        tenant.write(fleet, NEW.into()).await;
    }
}

async fn check(fleet: &Fleet, tenants: &[Tenant]) {
    for id in HOSTS {
        let own: Vec<_> = tenants.iter().filter(|tenant| tenant.hosts.contains(&id)).collect();
        await_exactly(fleet, id, &own).await;
        for tenant in &own {
            let commands = retry!(fleet, [id], |groups| {
                groups.route(tenant.group)?.read(|state| state.0.clone()).await.ok()
            });
            assert_eq!(commands, tenant.acknowledged, "group {} on host {id}", tenant.group);
        }
    }
    join_all(HOSTS.map(|id| fleet.await_ready(id))).await;
    HOSTS.into_iter().for_each(|id| check_files(fleet, id, tenants));
}

/// Waits until a host serves these groups, and has no others.
async fn await_exactly(fleet: &Fleet, id: u64, tenants: &[&Tenant]) {
    let mut expected: Vec<_> = tenants.iter().map(|tenant| (tenant.group, true)).collect();
    expected.sort_unstable();
    let deadline = Instant::now() + 120 * SECOND;
    loop {
        let found: Vec<_> = on_host!(fleet, id, |groups| {
            let all = groups.list().unwrap().into_iter();
            all.map(|group| (group, groups.route(group).is_some())).collect()
        });
        if found == expected {
            return;
        }
        assert!(Instant::now() < deadline, "host {id} has {found:?}, not {expected:?}");
        sleep(SECOND).await;
    }
}

/// Checks that nothing is left over, and that the reserve is complete again.
fn check_files(fleet: &Fleet, id: u64, tenants: &[Tenant]) {
    let files = fleet.cluster.disk_and_clock(id).0.contents();
    let count =
        |dir| files.keys().filter(|path| path.starts_with(Path::new(LOG_DIR).join(dir))).count();
    assert_eq!(["creating", "restored", "trash", "reserve"].map(count), [0, 0, 0, 8], "host {id}");
    assert!(count("removed") <= tenants.len());
    let copies = |tenant: &Tenant| usize::from(tenant.hosts.contains(&id)) + tenant.restores;
    let limit = HOST_BYTES_MAX + GROUP_BYTES_MAX * tenants.iter().map(copies).sum::<usize>();
    let sizes: Vec<_> = files.iter().map(|(path, bytes)| (path, bytes.len())).collect();
    let bytes: usize = sizes.iter().map(|(_, bytes)| bytes).sum();
    assert!(bytes < limit, "host {id} has {bytes} bytes in {sizes:?}");
}

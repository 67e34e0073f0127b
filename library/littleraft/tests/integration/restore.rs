//! Restoring a new cluster from the state of another one, on real disks and sockets.

use std::path::PathBuf;

use littleraft::Replica;
use littleraft::cluster::MemberChange;
use littleraft::error::ProposeError;
use littleraft::raw::{DurableStateMachine, LogId};
use littleraft::request::ProposeOptions;
use littleraft_tools::RecoverError;
use littleraft_tools::recover::inspect_cluster;
use littleraft_tools::restore::{Restoration, restore_cluster};

use crate::common::durable::{Counter, Disk};
use crate::common::{Dir, Watchdog, members, outcome, stop, test_builder, timing};

const TOKEN: &str = "ours";
const STATE: u64 = 1_000;

fn dir(of: &Dir, id: u64) -> PathBuf {
    of.0.join(id.to_string())
}

fn restoration(id: u64, members: &[(u64, String)], state: &str) -> Restoration {
    let restoration = Restoration::new(id, members.to_vec(), state);
    restoration.cluster_token(TOKEN).first_command("+1")
}

/// Restores a replica from a copied counter. Returns its disk and the id of the new cluster.
fn restore(id: u64, members: &[(u64, String)], state: &str, at: &Dir) -> (Disk, u64) {
    let restoration = restoration(id, members, state);
    let cluster = restore_cluster(dir(at, id), &restoration).expect("restore should succeed");
    let disk = Disk::default();
    let mut counter = Counter::open(&disk);
    counter.count = STATE;
    let (position, library) = restoration.machine_at();
    counter
        .commit(position, &library)
        .expect("commit should succeed");
    (disk, cluster)
}

fn start(id: u64, members: &[(u64, String)], at: &Dir, disk: &Disk) -> Replica<Counter> {
    let builder = test_builder(id).members(members.to_vec());
    let builder = builder
        .bootstrap(|bootstrap| bootstrap.token = TOKEN.into())
        .data_dir(dir(at, id));
    let machine = Counter::open(disk);
    builder
        .timing(timing())
        .start_any(crate::common::prepared(machine))
        .expect("replica should start")
}

fn count(replica: &Replica<Counter>) -> u64 {
    outcome(replica.read(|counter| counter.count)).expect("read should succeed")
}

#[test]
fn p59_restored_state_reaches_initial_and_new_members() {
    let _watchdog = Watchdog::new();
    let at = Dir::new("restore");
    let everybody = members(4);
    let three = &everybody[..3];
    let restored = [1, 2, 3].map(|id| restore(id, three, "backup", &at));
    assert!(
        restored
            .iter()
            .all(|(_, cluster)| *cluster == restored[0].1)
    );
    let survivor = inspect_cluster(dir(&at, 1)).expect("inspection should succeed");
    assert_eq!(survivor.last, LogId::new(2, 1));
    assert!(!survivor.is_unfinished);

    // Two replicas are a majority. The third one starts later and catches up.
    let start = |id: u64| start(id, three, &at, &restored[id as usize - 1].0);
    let mut test_cluster = vec![start(1), start(2)];
    assert_eq!(
        outcome(test_cluster[0].propose("+1".into())),
        Ok(STATE + 2),
        "the first command and this one"
    );
    test_cluster.push(start(3));
    assert!(
        test_cluster
            .iter()
            .all(|replica| count(replica) == STATE + 2)
    );
    assert_eq!(test_cluster[2].status().cluster_id, restored[0].1);

    // The log starts after the restored state, so a new member must receive a snapshot.
    let builder = test_builder::<Counter>(4)
        .members(everybody.clone())
        .bootstrap(|bootstrap| bootstrap.wait_to_be_added = true);
    let builder = builder.data_dir(dir(&at, 4)).timing(timing());
    let disk = Disk::default();
    let fourth = builder
        .start_any(crate::common::prepared(Counter::open(&disk)))
        .expect("replica should start");
    let change = MemberChange::new().add(4, everybody[3].1.clone());
    outcome(test_cluster[0].change_members(change)).expect("replica should be added");
    assert_eq!(count(&fourth), STATE + 2);

    // The replicas restart from their stored state.
    test_cluster.push(fourth);
    stop(test_cluster);
    let test_cluster = [1, 2, 3].map(start);
    assert_eq!(outcome(test_cluster[1].propose("+1".into())), Ok(STATE + 3));
}

#[test]
fn p59_members_restored_from_different_states_reject_each_other() {
    let _watchdog = Watchdog::new();
    let at = Dir::new("restore-others");
    let everybody = members(3);
    let builder = test_builder(1).members(everybody.clone());
    let builder = builder
        .bootstrap(|bootstrap| bootstrap.token = TOKEN.into())
        .data_dir(dir(&at, 1));
    let old = builder.timing(timing());
    let old = old
        .start_any(crate::common::prepared(Counter::open(&Disk::default())))
        .expect("starts");
    let (second, cluster) = restore(2, &everybody, "backup", &at);
    let (third, other) = restore(3, &everybody, "another backup", &at);
    let named = [old.status().cluster_id, cluster, other];
    assert!(named[0] != cluster && cluster != other && other != named[0]);
    let second = start(2, &everybody, &at, &second);
    let third = start(3, &everybody, &at, &third);
    let test_cluster = [&old, &second, &third];
    // The replicas agree on the membership, but no leader is elected.
    let patience = ProposeOptions::new().timeout(10 * timing().election);
    let waiting = test_cluster.map(|replica| replica.propose_with("+1".into(), patience));
    for ended in waiting.map(outcome) {
        assert!(matches!(ended, Err(ProposeError::Rejected(_))), "{ended:?}");
    }
    assert!(
        test_cluster
            .iter()
            .all(|replica| replica.status().leader.is_none())
    );
}

#[test]
fn restore_rejects_existing_directory_and_non_member() {
    let _watchdog = Watchdog::new();
    let at = Dir::new("restore-over");
    let everybody = members(3);
    restore(1, &everybody, "backup", &at);
    let again = restore_cluster(dir(&at, 1), &restoration(1, &everybody, "backup"));
    let error = again.expect_err("an existing directory should be rejected");
    assert!(matches!(error, RecoverError::Exists { .. }), "{error}");
    let unknown = restore_cluster(dir(&at, 9), &restoration(9, &everybody, "backup"));
    let error = unknown.expect_err("a non-member should be rejected");
    assert!(matches!(error, RecoverError::NotAMember { .. }), "{error}");
    assert!(!dir(&at, 9).exists());
}

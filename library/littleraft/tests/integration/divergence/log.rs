//! A paused replica keeps its log, within a limit.

use littleraft_test_support::FaultyDisk;

use super::*;

const MIB: u64 = 1 << 20;

/// Returns a replica that serves, a paused one whose builder `adjust` has changed, and the third.
fn start_paused(
    hosts: &Hosts,
    catch_up_bytes: u64,
    adjust: impl Fn(Builder<Shop>) -> Builder<Shop>,
) -> [Replica<Shop>; 3] {
    let config = test_config(|config| {
        config.catch_up_bytes = catch_up_bytes;
        config.snapshot_bytes = MIB as usize / 2..=MIB as usize / 2;
        config.segment_bytes = Some(MIB / 4);
    });
    let builder = |id| hosts.initial(id, 3).config(config.clone());
    let wrong = start_with(hosts, adjust(builder(1)), Shop { fee: 1, ..Shop::default() });
    let [second, third] = [2, 3].map(|id| start_with(hosts, builder(id), Shop::default()));
    deposit(&second);
    await_pause(&wrong);
    total(&second);
    [second, wrong, third]
}

/// Makes the log grow, but not the state.
fn write(replica: &Replica<Shop>, bytes: u64) {
    for _ in 0..bytes / (64 << 10) {
        wait(replica.propose(Command::Tag(0, "x".repeat(64 << 10)))).unwrap();
        time::sleep(SECOND / 10);
    }
    time::sleep(2 * SECOND);
}

#[test]
fn corrected_release_replays_the_kept_log() {
    let hosts = Hosts::new();
    let [second, wrong, _third] = start_paused(&hosts, 4 * MIB, |builder| builder);
    write(&second, 3 * MIB);
    assert_eq!(wrong.status().first_index, 1);
    stop([wrong]);
    let corrected = start::<1>(&hosts, 1);
    assert_eq!(total(&corrected), 100);
    assert_eq!(corrected.status().first_index, 1);
}

#[test]
fn log_is_kept_up_to_catch_up_bytes() {
    let hosts = Hosts::new();
    let [second, wrong, _third] = start_paused(&hosts, 2 * MIB, |builder| builder);
    write(&second, 8 * MIB);
    let log_bytes = wrong.status().log_bytes;
    assert!((2 * MIB..5 * MIB).contains(&log_bytes), "{log_bytes}");
    assert_serves_nothing(&wrong);
}

#[test]
fn log_is_compacted_before_the_disk_is_full() {
    let hosts = Hosts::new();
    let disk = FaultyDisk::limited(hosts.data(1), 24 * MIB);
    let [second, wrong, _third] =
        start_paused(&hosts, 1 << 30, |builder| builder.disk(disk.clone()));
    write(&second, 28 * MIB);
    assert!(!wrong.status().is_disk_full);
    assert_eq!(wrong.status().applied, second.status().applied);
    assert_serves_nothing(&wrong);
}

#[test]
fn log_is_released_if_other_files_fill_the_disk() {
    let hosts = Hosts::new();
    let disk = FaultyDisk::limited(hosts.data(1), 1 << 30);
    let [second, wrong, _third] =
        start_paused(&hosts, 4 * MIB, |builder| builder.disk(disk.clone()));
    write(&second, 6 * MIB);
    let first_index = wrong.status().first_index;
    disk.fill();
    write(&second, MIB);
    assert!(wrong.status().first_index > first_index + 48, "{:?}", wrong.status());
}

#[test]
fn paused_leader_sends_no_snapshot() {
    let hosts = Hosts::new();
    let [second, wrong, third] = start_paused(&hosts, MIB, |builder| builder);
    stop([third]);
    write(&second, 4 * MIB);
    stop([second]);
    let third = start::<0>(&hosts, 3);
    time::sleep(60 * SECOND);
    assert_eq!(third.status().leader, Some(wrong.id()));
    assert!(third.status().applied < wrong.status().first_index);
    let _second = start::<0>(&hosts, 2);
    assert_eq!(total(&third), 100);
}

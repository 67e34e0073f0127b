//! The effect of each fault.

use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use littleraft::config::Config;
use littleraft::error::{ProposeError, Unavailable, UnknownCause};
use littleraft::membership::MemberChange;
use littleraft_testing::{App, Test};
use tokio::time::{Instant, sleep};

use crate::{Counter, SECOND, counters, leader_and_follower};

#[tokio::test(start_paused = true)]
async fn handle_of_a_crashed_host_is_stopped() {
    let test = counters().run(async |cluster| {
        let id = cluster.leader().await;
        let replica = cluster.replica(id);
        let lost = replica.leadership().await.unwrap().lost();
        cluster.isolate(id);
        let sent = replica.propose(1);
        sleep(SECOND / 10).await;
        cluster.crash(id);
        assert!(!cluster.is_up(id));
        assert_eq!(sent.await, Err(ProposeError::Unknown(UnknownCause::Stopped)));
        assert_eq!(replica.propose(1).await, Err(Unavailable::Stopped.into()));
        assert!(lost.is_ready() && replica.status().stopped.is_some());
        assert_eq!(replica.stop().await, Ok(()));
    });
    test.await;
}

#[tokio::test(start_paused = true)]
async fn crash_loses_only_unsynced_data() {
    let intact = Rc::new(Cell::new(0));
    let lost = Rc::new(Cell::new(0));
    let counts = (intact.clone(), lost.clone());
    let app = App::with(move |builder, disk| {
        if let Ok(file) = disk.open("/own/file".as_ref()) {
            let mut bytes = [0; 1024];
            file.read_at(&mut bytes, 0).unwrap();
            assert_eq!(bytes[..512], [1; 512]);
            let count = if bytes[512..] == [2; 512] { &counts.0 } else { &counts.1 };
            count.set(count.get() + 1);
        } else {
            disk.replace_file("/own/file".as_ref(), &[1; 512]).unwrap();
            let file = disk.open("/own/file".as_ref()).unwrap();
            file.write_at(&[2; 512], 512).unwrap();
        }
        builder.start(Counter::default)
    });
    let test = Test::new(app).replicas(1).seeds(1..=20);
    test.run(async |cluster| {
        cluster.replica(1).propose(7).await.unwrap();
        cluster.restart(1).unwrap();
        assert_eq!(cluster.replica(1).read(|counter| counter.0).await, Ok(7));
    })
    .await;
    assert_eq!(intact.get() + lost.get(), 20);
    assert!(intact.get() > 0 && lost.get() > 0);
}

#[tokio::test(start_paused = true)]
async fn task_follows_the_pauses_and_crashes_of_its_host() {
    let ticks = Rc::new(Cell::new(0));
    let shared = ticks.clone();
    let app = App::new(Counter::default).task(move |_| {
        let ticks = shared.clone();
        async move {
            loop {
                sleep(SECOND / 10).await;
                ticks.set(ticks.get() + 1);
            }
        }
    });
    let is_running = async || {
        let before = ticks.get();
        sleep(SECOND).await;
        ticks.get() > before
    };
    let test = Test::new(app).replicas(1).run(async |cluster| {
        assert!(is_running().await);
        cluster.pause(1);
        let proposed = cluster.replica(1).propose(1);
        assert!(!is_running().await && !proposed.is_ready());
        cluster.resume(1);
        assert!(is_running().await);
        assert_eq!(proposed.await, Ok(1));
        cluster.crash(1);
        assert!(!is_running().await);
        cluster.restart(1).unwrap();
        assert!(is_running().await);
    });
    test.await;
}

#[tokio::test(start_paused = true)]
async fn isolated_leader_is_replaced_and_catches_up_after_healing() {
    let test = counters().seeds(1..=5).run(async |cluster| {
        let old = cluster.leader().await;
        cluster.isolate(old);
        let new = cluster.leader().await;
        assert_ne!(new, old);
        assert_eq!(cluster.replica(new).propose(1).await, Ok(1));
        assert!(cluster.replica(old).read(|_| ()).await.is_err());
        cluster.heal();
        assert_eq!(cluster.replica(old).read(|counter| counter.0).await, Ok(1));
    });
    test.await;
}

#[tokio::test(start_paused = true)]
async fn cut_affects_one_direction() {
    let test = counters().run(async |cluster| {
        let (leader, follower) = leader_and_follower(&cluster).await;
        sleep(SECOND).await;
        cluster.cut(follower, leader);
        sleep(2 * SECOND).await;
        assert!(
            cluster.replica(follower).status().since_last_contact.is_some_and(|time| time < SECOND)
        );
        assert_eq!(cluster.replica(leader).status().followers.len(), 1);
    });
    test.await;
}

#[tokio::test(start_paused = true)]
async fn delay_lengthens_each_round_trip() {
    let test = counters().run(async |cluster| {
        let leader = cluster.leader().await;
        let latency = async || {
            let started_at = Instant::now();
            cluster.replica(leader).propose(1).await.unwrap();
            started_at.elapsed().as_millis()
        };
        assert!(latency().await < 20);
        cluster.delay(leader, Duration::from_millis(50));
        assert!((100..120).contains(&latency().await));
    });
    test.await;
}

#[tokio::test(start_paused = true)]
async fn wrong_clock_survives_a_restart_until_it_is_healed() {
    let test = counters().replicas(1).run(async |cluster| {
        let time_after_restart = async || {
            cluster.restart(1).unwrap();
            cluster.replica(1).propose(1).await.unwrap();
            cluster.replica(1).status().time
        };
        let start = time_after_restart().await;
        let hours = |time: SystemTime| time.duration_since(start).unwrap().as_secs() / 3_600;
        cluster.shift_clock(1, 3 * 3_600);
        cluster.shift_clock(1, -3_600);
        assert_eq!(hours(time_after_restart().await), 2);
        cluster.shift_clock(1, 3_600);
        cluster.heal();
        assert_eq!(hours(time_after_restart().await), 2);
    });
    test.await;
}

#[tokio::test(start_paused = true)]
async fn wiped_host_receives_a_snapshot_and_votes_again() {
    let test = counters().run(async |cluster| {
        for _ in 0..100 {
            cluster.replica(1).propose(1).await.unwrap();
        }
        assert!(cluster.replica(1).status().first_index > 10);
        cluster.wipe(3);
        cluster.restart(3).unwrap();
        assert_eq!(cluster.replica(3).status().last_index, 0);
        assert_eq!(cluster.assert_agreement(|counter| counter.0).await, 100);
        cluster.replica(3).status_when(|status| status.is_voter).await.unwrap();
    });
    test.await;
}

#[tokio::test(start_paused = true)]
async fn own_snapshot_interval_takes_precedence() {
    let app = App::with(|builder, _| {
        let mut config = Config::default();
        config.snapshot_entries = Some(1_000);
        builder.config(config).start(Counter::default)
    });
    let test = Test::new(app).run(async |cluster| {
        for _ in 0..100 {
            cluster.replica(1).propose(1).await.unwrap();
        }
        assert_eq!(cluster.replica(1).status().first_index, 1);
    });
    test.await;
}

#[tokio::test(start_paused = true)]
async fn full_disk_rejects_proposals_until_healed() {
    let test = counters().replicas(1).run(async |cluster| {
        let replica = cluster.replica(1);
        cluster.fill_disk(1);
        while replica.propose(1).await != Err(Unavailable::DiskFull.into()) {
            sleep(SECOND / 100).await;
        }
        cluster.heal();
        sleep(SECOND).await;
        replica.propose(1).await.unwrap();
    });
    test.await;
}

#[tokio::test(start_paused = true)]
async fn new_host_joins_and_removed_member_is_skipped() {
    let test = counters().run(async |cluster| {
        cluster.replica(1).propose(5).await.unwrap();
        let new = cluster.start(4, &App::new(Counter::default)).unwrap();
        new.status_when(|status| status.is_voter).await.unwrap();
        new.change_members(MemberChange::new().remove(2)).await.unwrap();
        cluster.replica(2).status_when(|status| status.stopped.is_some()).await.unwrap();
        assert_eq!(cluster.assert_agreement(|counter| counter.0).await, 5);
    });
    test.await;
}

#[tokio::test(start_paused = true)]
async fn random_faults_lose_no_acknowledged_write() {
    let test = counters().seeds(1..=20).run(async |cluster| {
        cluster.inject_faults();
        let clients: [_; 3] = std::array::from_fn(|_| {
            let cluster = cluster.clone();
            tokio::spawn(async move {
                let mut acknowledged = 0;
                let mut unknown = 0;
                for _ in 0..100 {
                    match cluster.any().await.propose(1).await {
                        Ok(_) => acknowledged += 1,
                        Err(error) => {
                            unknown += u64::from(matches!(error, ProposeError::Unknown(_)))
                        }
                    }
                    sleep(SECOND / 10).await;
                }
                (acknowledged, unknown)
            })
        });
        let mut min = 0;
        let mut max = 0;
        for client in clients {
            let (acknowledged, unknown) = client.await.unwrap();
            min += acknowledged;
            max += acknowledged + unknown;
        }
        let total = cluster.assert_agreement(|counter| counter.0).await;
        assert!(min > 0 && (min..=max).contains(&total));
    });
    test.await;
}

#[tokio::test(start_paused = true)]
async fn replica_that_a_full_disk_has_stopped_is_restarted() {
    let test = counters().run(async |cluster| {
        cluster.wipe(3);
        cluster.restart(3).unwrap();
        cluster.fill_disk(3);
        cluster.replica(3).started().await.unwrap_err();
        cluster.assert_agreement(|counter| counter.0).await;
    });
    test.await;
}

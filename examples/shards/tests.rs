use std::time::Duration;

use littleraft::error::StopReason;
use littleraft_testing::{App, Test};
use tokio::time::sleep;

use crate::store::{SHARDS, Shard, move_shard, route, shard_of};

fn app() -> App<Shard> {
    App::groups(SHARDS, |_shard, builder, _disk| builder.start(Shard::default))
        .compare(|shard| shard.0.clone())
}

#[tokio::test(start_paused = true)]
async fn acknowledged_writes_survive_faults() {
    let test = Test::new(app()).seeds(1..=3);
    test.run(async |cluster| {
        cluster.inject_faults();
        let mut acknowledged = Vec::new();
        for value in 0..100 {
            let key = format!("key {value}");
            let replica = cluster.group(shard_of(&key)).any().await;
            if replica.propose((key.clone(), value)).await.is_ok() {
                acknowledged.push((key, value));
            }
            sleep(Duration::from_millis(200)).await;
        }
        for shard in 0..SHARDS {
            let stored = cluster.group(shard).assert_agreement(|shard| shard.0.clone()).await;
            for (key, value) in acknowledged.iter().filter(|(key, _)| shard_of(key) == shard) {
                assert_eq!(stored.get(key), Some(value));
            }
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn moved_shard_keeps_its_data() {
    let test = Test::new(app());
    test.run(async |cluster| {
        let shard = shard_of("key");
        let [old, kept] = [1, 2].map(|id| cluster.group(shard).replica(id));
        old.propose(("key".into(), 7)).await.unwrap();
        let fourth = cluster.start_groups(4, &app()).unwrap();
        move_shard(&kept, 1, 4, &cluster.address(4)).await.unwrap();

        old.status_when(|status| status.stopped == Some(StopReason::Removed)).await.unwrap();
        assert!(route(&cluster.groups(1), shard).is_none());
        assert_eq!(fourth.list().unwrap(), [shard]);
        let value = fourth.get(shard).unwrap().read(|shard| shard.0.get("key").copied());
        assert_eq!(value.await, Ok(Some(7)));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn host_that_was_down_learns_that_its_shard_has_moved() {
    let test = Test::new(app());
    test.run(async |cluster| {
        cluster.crash(1);
        cluster.start_groups(4, &app()).unwrap();
        move_shard(&cluster.replica(2), 1, 4, &cluster.address(4)).await.unwrap();
        sleep(Duration::from_secs(120)).await;
        cluster.restart(1).unwrap();
        let old = cluster.replica(1);
        old.status_when(|status| status.stopped == Some(StopReason::Removed)).await.unwrap();
    })
    .await;
}

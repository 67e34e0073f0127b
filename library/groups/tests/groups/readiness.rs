//! The readiness of a host that has no groups on its disk.

use littleraft_admin::internal::until_ready;
use tokio::time::{Instant, sleep};

use crate::common::{SECOND, app, statuses, test};

#[tokio::test(start_paused = true)]
async fn wiped_host_is_not_ready_before_its_peers_reach_it() {
    let test = test(3);
    test.run(async |cluster| {
        cluster.wipe(3);
        (1..=2).for_each(|id| cluster.cut(id, 3));
        cluster.restart(3).unwrap();
        let ready = async {
            until_ready(cluster.groups(3)).await;
            assert_eq!(statuses(&cluster, 3).iter().filter(|status| status.is_voter).count(), 3);
        };
        tokio::join!(ready, async {
            sleep(50 * SECOND).await;
            cluster.heal();
        });
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn new_host_is_ready_after_a_minute() {
    let test = test(0);
    test.run(async |cluster| {
        let started_at = Instant::now();
        until_ready(cluster.start_groups(4, &app(0)).unwrap()).await;
        assert_eq!(started_at.elapsed().as_secs(), 60);
    })
    .await;
}

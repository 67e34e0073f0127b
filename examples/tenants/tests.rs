use std::time::Duration;

use littleraft_testing::{App, Test, TestCluster};
use tokio::time::{sleep, timeout};

use crate::host::{Error, Host};
use crate::state::State;

fn test() -> Test<State> {
    // Group 0, the catalog, starts on all five hosts.
    let app = App::groups(1, |_group, builder, _disk| builder.start(State::default));
    Test::new(app).replicas(5)
}

/// Repeats a request on random hosts until it succeeds, as a client would.
async fn retry<T>(
    cluster: &TestCluster<State>,
    request: impl AsyncFn(Host) -> Result<T, Error>,
) -> T {
    loop {
        sleep(Duration::from_millis(200)).await;
        let id = cluster.any().await.id().0;
        let addresses = cluster.ids().into_iter().map(|id| (id, cluster.address(id))).collect();
        let host = Host { id, groups: cluster.groups(id), addresses };
        if let Ok(Ok(response)) = timeout(Duration::from_secs(10), request(host)).await {
            return response;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn retries_append_each_item_once() {
    let test = test().seeds(1..=3);
    test.run(async |cluster| {
        let tenant = retry(&cluster, async |host| host.create("acme").await).await;
        cluster.inject_faults();
        let items: Vec<String> = (0..20).map(|number| format!("item {number}")).collect();
        for item in items.iter().flat_map(|item| [item, item]) {
            retry(&cluster, async |host| {
                host.append("acme", Some(item.clone()), item.clone()).await
            })
            .await;
        }
        let group = cluster.group(tenant.group);
        assert_eq!(group.assert_agreement(|state| state.list.items.clone()).await, items);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn name_of_a_deleted_tenant_gets_an_empty_group() {
    let test = test();
    test.run(async |cluster| {
        let old = retry(&cluster, async |host| host.create("acme").await).await;
        retry(&cluster, async |host| host.append("acme", None, "secret".into()).await).await;
        retry(&cluster, async |host| host.delete("acme").await).await;
        let new = retry(&cluster, async |host| host.create("acme").await).await;
        assert_ne!(new.group, old.group);
        assert!(retry(&cluster, async |host| host.items("acme").await).await.is_empty());
    })
    .await;
}

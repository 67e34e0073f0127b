//! Tests a running cluster with the `etcd-client` crate. The arguments are the endpoints.

use std::time::Duration;

use etcd_client::{
    Client, Compare, CompareOp, DeleteOptions, Error, GetOptions, LockOptions, PutOptions,
    ResignOptions, SortOrder, SortTarget, Txn, TxnOp, WatchOptions,
};
use tokio::time::sleep;

#[tokio::main]
async fn main() -> Result<(), Error> {
    let endpoints: Vec<String> = std::env::args().skip(1).collect();
    let scenario = async {
        let client = Client::connect(&endpoints, None).await?;
        keys_and_transactions(client.clone()).await?;
        watch_through_killed_leader(client, &endpoints).await?;
        let client = connect_to_living(&endpoints).await?;
        one_holds_the_lock(client.clone()).await?;
        next_candidate_leads(client.clone()).await?;
        lease_keeps_key(client).await
    };
    tokio::time::timeout(Duration::from_secs(100), scenario)
        .await
        .expect("test should finish within 100 s")?;
    println!("etcd-client: all checks passed");
    Ok(())
}

/// Connects only to the endpoints that are running, because the client's load balancer would
/// otherwise send some requests to a failed endpoint.
async fn connect_to_living(endpoints: &[String]) -> Result<Client, Error> {
    let mut living = Vec::new();
    for endpoint in endpoints {
        let mut client = Client::connect([endpoint], None).await?;
        if client.status().await.is_ok() {
            living.push(endpoint);
        }
    }
    Client::connect(living, None).await
}

async fn keys_and_transactions(mut client: Client) -> Result<(), Error> {
    let first = client.put("fruit/apple", "red", None).await?;
    let first = first.header().expect("response should have a header").revision();
    client.put("fruit/banana", "yellow", None).await?;
    client.put("fruit/apple", "green", None).await?;

    let now = client.get("fruit/apple", None).await?;
    assert_eq!(now.kvs()[0].value_str()?, "green");
    assert_eq!((now.kvs()[0].create_revision(), now.kvs()[0].version()), (first, 2));
    let earlier = client.get("fruit/apple", Some(GetOptions::new().with_revision(first))).await?;
    assert_eq!(earlier.kvs()[0].value_str()?, "red");

    let options = GetOptions::new()
        .with_prefix()
        .with_sort(SortTarget::Key, SortOrder::Descend)
        .with_limit(1);
    let last = client.get("fruit/", Some(options)).await?;
    assert_eq!((last.kvs()[0].key_str()?, last.more(), last.count()), ("fruit/banana", true, 2));

    let is_green = Compare::value("fruit/apple", CompareOp::Equal, "green");
    let txn = Txn::new()
        .when([is_green])
        .and_then([TxnOp::put("fruit/apple", "eaten", None)])
        .or_else([TxnOp::get("fruit/apple", None)]);
    assert!(client.txn(txn.clone()).await?.succeeded());
    assert!(!client.txn(txn).await?.succeeded());

    let deleted = client.delete("fruit/", Some(DeleteOptions::new().with_prefix())).await?;
    assert_eq!(deleted.deleted(), 2);
    println!("ok keys and transactions");
    Ok(())
}

/// Increments a counter until a new leader is elected, and then 20 more times. The version of the
/// counter's key serves as the sequence number of each watch event.
async fn watch_through_killed_leader(
    mut client: Client,
    endpoints: &[String],
) -> Result<(), Error> {
    let before = client.delete("rust/counter", None).await?;
    let before = before.header().expect("response should have a header").clone();
    let (versions, mut seen) = tokio::sync::mpsc::unbounded_channel();
    let watching = tokio::spawn(send_versions(client.clone(), before.revision() + 1, versions));
    println!("waiting for another leader");
    let mut further = 0;
    while further < 20 {
        // A failed put may still have been applied, in which case it also produces an event.
        if let Ok(put) = client.put("rust/counter", further.to_string(), None).await
            && put.header().expect("response should have a header").raft_term() > before.raft_term()
        {
            further += 1;
        }
        sleep(Duration::from_millis(20)).await;
    }
    let mut living = connect_to_living(endpoints).await?;
    let end = living.get("rust/counter", None).await?.kvs()[0].version();
    for version in 1..=end {
        assert_eq!(
            seen.recv().await,
            Some(version),
            "events should arrive exactly once and in order"
        );
    }
    watching.abort();
    println!("ok a watch survives leader failover");
    Ok(())
}

/// Watches the counter from `revision`, resuming after the last event if the stream breaks.
async fn send_versions(
    mut client: Client,
    mut revision: i64,
    versions: tokio::sync::mpsc::UnboundedSender<i64>,
) {
    loop {
        let options = WatchOptions::new().with_start_revision(revision);
        let Ok(mut stream) = client.watch("rust/counter", Some(options)).await else {
            sleep(Duration::from_millis(100)).await;
            continue;
        };
        while let Ok(Some(response)) = stream.message().await {
            for counter in response.events().iter().filter_map(|event| event.kv()) {
                versions.send(counter.version()).expect("receiver should be alive");
                revision = counter.mod_revision() + 1;
            }
        }
    }
}

/// Three clients increment a counter by reading it and then writing it. Without the server's lock
/// service, some increments would be lost.
async fn one_holds_the_lock(mut client: Client) -> Result<(), Error> {
    client.put("rust/total", "0", None).await?;
    let mut all = tokio::task::JoinSet::new();
    for _ in 0..3 {
        let mut client = client.clone();
        all.spawn(async move {
            let lease = client.lease_grant(30, None).await?.id();
            for _ in 0..3 {
                let lock =
                    client.lock("rust/lock", Some(LockOptions::new().with_lease(lease))).await?;
                let total: u32 = client.get("rust/total", None).await?.kvs()[0]
                    .value_str()?
                    .parse()
                    .expect("total should be a number");
                client.put("rust/total", (total + 1).to_string(), None).await?;
                client.unlock(lock.key()).await?;
            }
            Ok::<(), Error>(())
        });
    }
    for done in all.join_all().await {
        done?;
    }
    assert_eq!(client.get("rust/total", None).await?.kvs()[0].value_str()?, "9");
    println!("ok the lock is exclusive");
    Ok(())
}

/// Uses the server's election service.
async fn next_candidate_leads(mut client: Client) -> Result<(), Error> {
    let lease = client.lease_grant(30, None).await?.id();
    let next_lease = client.lease_grant(30, None).await?.id();
    let first = client.campaign("rust/election", "first", lease).await?;
    let mut other = client.clone();
    let second =
        tokio::spawn(async move { other.campaign("rust/election", "second", next_lease).await });
    let leader = client.leader("rust/election").await?;
    assert_eq!(leader.kv().expect("election should have a leader").value_str()?, "first");
    let first = first.leader().expect("campaign should return a leader key").clone();
    client.resign(Some(ResignOptions::new().with_leader(first))).await?;
    second.await.expect("task should not panic")?;
    let leader = client.leader("rust/election").await?;
    assert_eq!(leader.kv().expect("election should have a leader").value_str()?, "second");
    client.lease_revoke(next_lease).await?;
    println!("ok the next candidate is elected");
    Ok(())
}

async fn lease_keeps_key(mut client: Client) -> Result<(), Error> {
    let lease = client.lease_grant(4, None).await?;
    client.put("rust/session", "here", Some(PutOptions::new().with_lease(lease.id()))).await?;
    let (mut keeper, mut responses) = client.lease_keep_alive(lease.id()).await?;
    for _ in 0..8 {
        keeper.keep_alive().await?;
        assert_eq!(
            responses.message().await?.expect("keep-alive should get a response").ttl(),
            lease.ttl()
        );
        sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(client.get("rust/session", None).await?.count(), 1);
    while client.get("rust/session", None).await?.count() > 0 {
        sleep(Duration::from_millis(100)).await;
    }
    println!("ok a key is deleted only when its lease expires");
    Ok(())
}

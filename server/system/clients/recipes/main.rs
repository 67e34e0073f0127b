//! Common use cases with the `etcd-client` crate. server/docs/recipes.md quotes this file.

use etcd_client::{
    Client, Compare, CompareOp, Error, GetOptions, LockOptions, PutOptions, ResignOptions, Txn,
    TxnOp, WatchOptions,
};

#[tokio::main]
async fn main() -> Result<(), Error> {
    let endpoints: Vec<String> = std::env::args().skip(1).collect();
    let client = Client::connect(endpoints, None).await?;
    config_center(client.clone()).await?;
    service_discovery(client.clone()).await?;
    lock(client.clone()).await?;
    election(client).await
}

async fn config_center(mut client: Client) -> Result<(), Error> {
    let put = client.put("config/limit", "100", None).await?;
    let revision = put.header().expect("missing header").revision();
    let options = WatchOptions::new().with_prefix();
    let options = options.with_start_revision(revision + 1);
    let mut changes = client.watch("config/", Some(options)).await?;

    client.put("config/limit", "0", None).await?;
    while let Some(response) = changes.message().await? {
        let Some(change) = response.events().first().and_then(|e| e.kv()) else {
            continue; // the first response only confirms the watch
        };
        println!("{} is now {}", change.key_str()?, change.value_str()?);
        break;
    }

    let at_revision = GetOptions::new().with_revision(revision);
    let old = client.get("config/limit", Some(at_revision)).await?;
    client.put("config/limit", old.kvs()[0].value(), None).await?;
    Ok(())
}

async fn service_discovery(mut client: Client) -> Result<(), Error> {
    let lease = client.lease_grant(10, None).await?.id();
    let leased = PutOptions::new().with_lease(lease);
    let put = client.put("services/mail/one", "10.0.0.1:25", Some(leased));
    put.await?;

    let prefix = GetOptions::new().with_prefix();
    let services = client.get("services/mail/", Some(prefix)).await?;
    for service in services.kvs() {
        println!("mail is at {}", service.value_str()?);
    }
    let (mut keeper, mut responses) = client.lease_keep_alive(lease).await?;
    // Repeat this every 3 seconds, a third of the TTL, while the service is healthy.
    keeper.keep_alive().await?;
    let ttl = responses.message().await?.map(|response| response.ttl());
    assert!(ttl.is_some_and(|ttl| ttl > 0), "the lease was not renewed");
    client.lease_revoke(lease).await?;
    Ok(())
}

async fn lock(mut client: Client) -> Result<(), Error> {
    let lease = client.lease_grant(10, None).await?.id();
    let leased = LockOptions::new().with_lease(lease);
    let lock = client.lock("report", Some(leased)).await?;
    // During longer work, renew the lease every 3 seconds.
    let is_owner = Compare::create_revision(lock.key(), CompareOp::Greater, 0);
    let write = TxnOp::put("daily-report", "done", None);
    let txn = Txn::new().when([is_owner]).and_then([write]);
    assert!(client.txn(txn).await?.succeeded(), "the lock was lost");
    println!("wrote the report");
    client.unlock(lock.key()).await?;
    client.lease_revoke(lease).await?;
    Ok(())
}

async fn election(mut client: Client) -> Result<(), Error> {
    let lease = client.lease_grant(10, None).await?.id();
    let campaign = client.campaign("leader", "one", lease).await?;
    let leader = client.leader("leader").await?;
    let name = leader.kv().expect("missing leader").value_str()?;
    println!("the leader is {name}"); // renew the lease every 3 seconds
    let key = campaign.leader().expect("missing leader key").clone();
    let resign = ResignOptions::new().with_leader(key);
    client.resign(Some(resign)).await?;
    client.lease_revoke(lease).await?;
    Ok(())
}

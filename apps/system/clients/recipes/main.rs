//! Common use cases with the `etcd-client` crate. apps/docs/recipes.md quotes this file.

use etcd_client::{
    Client, Error, GetOptions, LockOptions, PutOptions, ResignOptions, WatchOptions,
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
    let good = client.put("config/limit", "100", None).await?;
    let good = good.header().expect("missing header").revision();
    let options = WatchOptions::new().with_prefix();
    let options = options.with_start_revision(good + 1);
    let mut changes = client.watch("config/", Some(options)).await?;

    client.put("config/limit", "0", None).await?;
    while let Some(answer) = changes.message().await? {
        let Some(change) = answer.events().first().and_then(|e| e.kv()) else {
            continue; // the first response only confirms the watch
        };
        println!("{} is now {}", change.key_str()?, change.value_str()?);
        break;
    }

    let then = GetOptions::new().with_revision(good);
    let old = client.get("config/limit", Some(then)).await?;
    client
        .put("config/limit", old.kvs()[0].value(), None)
        .await?;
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
    let (mut keeper, _answers) = client.lease_keep_alive(lease).await?;
    keeper.keep_alive().await?; // at least every 10 seconds, as long as the service works
    client.lease_revoke(lease).await?;
    Ok(())
}

async fn lock(mut client: Client) -> Result<(), Error> {
    let lease = client.lease_grant(10, None).await?.id();
    let leased = LockOptions::new().with_lease(lease);
    let lock = client.lock("report", Some(leased)).await?;
    println!("nobody else writes the report"); // as long as the lease is kept alive
    client.unlock(lock.key()).await?;
    client.lease_revoke(lease).await?;
    Ok(())
}

async fn election(mut client: Client) -> Result<(), Error> {
    let lease = client.lease_grant(10, None).await?.id();
    let won = client.campaign("leader", "one", lease).await?;
    let leader = client.leader("leader").await?;
    let name = leader.kv().expect("missing leader").value_str()?;
    println!("the leader is {name}"); // as long as it keeps the lease alive
    let key = won.leader().expect("missing leader key").clone();
    let resign = ResignOptions::new().with_leader(key);
    client.resign(Some(resign)).await?;
    client.lease_revoke(lease).await?;
    Ok(())
}

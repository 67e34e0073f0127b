//! Fetches corrupt databases from other replicas, and exchanges lists of the databases that each
//! replica has.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use apps_group::Seldom;
use axum::Json;
use axum::body::{Body, to_bytes};
use axum::extract::{Path, State};
use axum::http::StatusCode;
use little_raft::cluster::ReplicaId;
use rand::seq::SliceRandom;
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use crate::files::database::Database;
use crate::files::new_file::NewFile;
use crate::files::view::View;
use crate::http::Site;
use crate::http::pipes::{BodyReader, written_by};
use crate::state::snapshot::{self, Inventory};

/// The timeout for another replica to start responding.
const PATIENCE: Duration = Duration::from_secs(2);
/// The backoff between repair attempts.
const PAUSE: Duration = Duration::from_millis(500);
static FAILURES: Seldom = Seldom::every(Duration::from_secs(60));

type AnyError = Box<dyn Error + Send + Sync>;

/// Starts the repair task, and installs the callback that queries a snapshot recipient's inventory.
pub fn start(site: &Arc<Site>) {
    tokio::spawn(keep_repairing(Arc::clone(site)));
    let (asking, runtime) = (Arc::downgrade(site), Handle::current());
    let ask = move |recipient| {
        let site = asking.upgrade()?;
        runtime.block_on(async {
            timeout(PATIENCE, ask_inventory(&site, recipient))
                .await
                .ok()?
        })
    };
    // A replica that does not respond gets all databases.
    let ask = Box::new(move |recipient| ask(recipient).unwrap_or_default());
    site.service.local.ask_inventory.get_or_init(|| ask);
}

async fn ask_inventory(site: &Site, replica: ReplicaId) -> Option<Inventory> {
    let body = site.peers.get(replica, "databases").await.ok()?;
    serde_json::from_slice(&to_bytes(body, usize::MAX).await.ok()?).ok()
}

/// Returns the databases that this replica has.
pub async fn inventory(
    State(site): State<Arc<Site>>,
    Path(cluster): Path<u64>,
) -> Result<Json<Inventory>, StatusCode> {
    check_group(&site, cluster)?;
    Ok(Json(snapshot::inventory(&site.service.state().databases)))
}

/// Sends a database if the local copy is intact and has all changes up to `index`.
pub async fn send(
    State(site): State<Arc<Site>>,
    Path((cluster, id, index)): Path<(u64, u64, u64)>,
) -> Result<Body, StatusCode> {
    check_group(&site, cluster)?;
    // The requester may be ahead of this replica. If there is no leader, the local state may still
    // suffice.
    drop(timeout(PATIENCE / 2, site.service.barrier()).await);
    let database = site.service.state().databases.get(id);
    let database = database.filter(|candidate| candidate.expected().index >= index);
    let view = spawn_blocking(move || database?.open().and_then(View::open).ok()).await;
    let view = view.ok().flatten().ok_or(StatusCode::NOT_FOUND)?;
    Ok(written_by(move |out| view.write_to(out)))
}

/// Rejects a request from a replica of another cluster.
pub fn check_group(site: &Site, cluster: u64) -> Result<(), StatusCode> {
    let is_ours = cluster == site.service.replica.status().cluster_id;
    is_ours.then_some(()).ok_or(StatusCode::NOT_FOUND)
}

async fn keep_repairing(site: Arc<Site>) {
    let mut reopened = site.service.reopened.clone();
    loop {
        let databases = Arc::clone(&site.service.state().databases);
        let mut damaged = databases.all();
        damaged.retain(|candidate| candidate.index().is_none() && site.service.record(candidate).is_ok());
        let mut is_whole = true;
        for database in damaged {
            is_whole &= repair(&site, &database).await;
        }
        tokio::select! {
            () = databases.damage_found() => {}
            Ok(()) = reopened.changed() => {}
            () = sleep(PAUSE), if !is_whole => {}
        }
    }
}

/// Returns whether the database was fetched from another replica.
async fn repair(site: &Arc<Site>, database: &Arc<Database>) -> bool {
    let mut others = Vec::from_iter(site.service.replica.status().members.iter().map(|member| member.id));
    others.retain(|id| *id != site.id);
    others.shuffle(&mut rand::rng());
    let (name, mut reasons) = (&database.name, String::new());
    for other in others {
        let (site, fetched) = (Arc::clone(site), Arc::clone(database));
        let outcome = spawn_blocking(move || {
            let outcome = fetch(&site, &fetched, other);
            fetched.end_repair();
            outcome
        });
        match outcome.await.unwrap_or_else(|panic| Err(panic.into())) {
            Ok(()) => {
                apps_group::log!("repaired database {name} from replica {other}");
                return true;
            }
            Err(error) => reasons += &format!("; replica {other}: {error}"),
        }
    }
    FAILURES.say(format_args!(
        "cannot fetch database {name} from any replica{reasons}"
    ));
    false
}

fn fetch(site: &Site, database: &Database, from: ReplicaId) -> Result<(), AnyError> {
    let path = format!("databases/{}/{}", database.id, database.begin_repair());
    let body = Handle::current().block_on(timeout(PATIENCE, site.peers.get(from, &path)))??;
    let state = site.service.state();
    let directory = state.databases.directory();
    let new = NewFile::receive(directory, &mut BodyReader::from(body))?;
    Ok(database.install(new)?)
}

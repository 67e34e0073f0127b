//! Repairs corrupt databases by fetching intact copies from other replicas, and exchanges the lists
//! of databases that the replicas have.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use apps_common::LogThrottle;
use axum::Json;
use axum::body::{Body, to_bytes};
use axum::extract::{Path, State};
use axum::http::StatusCode;
use littleraft::membership::ReplicaId;
use rand::seq::SliceRandom;
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use crate::files::database::Database;
use crate::files::new_file::NewFile;
use crate::files::view::View;
use crate::http::api::Api;
use crate::http::pipes::{BodyReader, written_by};
use crate::state::snapshot::{self, Inventory};

/// The timeout for another replica to start responding.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The backoff between repair attempts.
const BACKOFF: Duration = Duration::from_millis(500);
static FAILURES: LogThrottle = LogThrottle::every(Duration::from_secs(60));

type AnyError = Box<dyn Error + Send + Sync>;

/// Starts the repair task, and installs the callback that queries a snapshot recipient's inventory.
pub fn start(api: &Arc<Api>) {
    tokio::spawn(repair_loop(Arc::clone(api)));
    let weak_api = Arc::downgrade(api);
    let runtime = Handle::current();
    let query_inventory = move |recipient| {
        let api = weak_api.upgrade()?;
        runtime.block_on(async {
            timeout(TIMEOUT, request_inventory(&api, recipient))
                .await
                .ok()?
        })
    };
    // If the recipient does not respond, the snapshot includes all databases.
    let query_inventory = Box::new(move |recipient| query_inventory(recipient).unwrap_or_default());
    api.service
        .local
        .request_inventory
        .get_or_init(|| query_inventory);
}

async fn request_inventory(api: &Api, replica: ReplicaId) -> Option<Inventory> {
    let body = api.peers.get(replica, "databases").await.ok()?;
    serde_json::from_slice(&to_bytes(body, usize::MAX).await.ok()?).ok()
}

/// Returns the databases that this replica has.
pub async fn inventory(
    State(api): State<Arc<Api>>,
    Path(cluster): Path<u64>,
) -> Result<Json<Inventory>, StatusCode> {
    check_cluster_id(&api, cluster)?;
    Ok(Json(snapshot::inventory(&api.service.state().databases)))
}

/// Sends a database if the local copy is intact and has all changes up to `index`.
pub async fn send(
    State(api): State<Arc<Api>>,
    Path((cluster, id, index)): Path<(u64, u64, u64)>,
) -> Result<Body, StatusCode> {
    check_cluster_id(&api, cluster)?;
    // Try to catch up, because the requesting replica may be ahead of this one. Ignore a failure,
    // because the local state may be recent enough even if there is no leader.
    drop(timeout(TIMEOUT / 2, api.service.barrier()).await);
    let database = api.service.state().databases.get(id);
    let database = database.filter(|candidate| candidate.expected().index >= index);
    let view = spawn_blocking(move || database?.open().and_then(View::open).ok()).await;
    let view = view.ok().flatten().ok_or(StatusCode::NOT_FOUND)?;
    Ok(written_by(move |out| view.write_to(out)))
}

/// Rejects a request from a replica of another cluster.
pub fn check_cluster_id(api: &Api, cluster: u64) -> Result<(), StatusCode> {
    if cluster == api.service.replica.status().cluster_id {
        Ok(())
    } else {
        Err(StatusCode::NOT_FOUND)
    }
}

async fn repair_loop(api: Arc<Api>) {
    let mut reopened = api.service.reopened.clone();
    // A replica that starts with a corrupt state opens its state machine only after the repair.
    if reopened.wait_for(Option::is_some).await.is_err() {
        return;
    }
    loop {
        let databases = Arc::clone(&api.service.state().databases);
        let mut corrupt = databases.all();
        corrupt.retain(|candidate| {
            candidate.index().is_none() && api.service.record(candidate).is_ok()
        });
        let mut is_complete = true;
        for database in corrupt {
            is_complete &= repair(&api, &database).await;
        }
        tokio::select! {
            () = databases.corruption_found() => {}
            Ok(()) = reopened.changed() => {}
            () = sleep(BACKOFF), if !is_complete => {}
        }
    }
}

/// Returns whether the database was fetched from another replica.
async fn repair(api: &Arc<Api>, database: &Arc<Database>) -> bool {
    let members = api.service.replica.status().members;
    let mut others: Vec<_> = members.iter().map(|member| member.id).collect();
    others.retain(|id| *id != api.id);
    others.shuffle(&mut rand::rng());
    let name = &database.name;
    let mut reasons = String::new();
    for other in others {
        let api = Arc::clone(api);
        let fetched = Arc::clone(database);
        let outcome = spawn_blocking(move || {
            let outcome = fetch(&api, &fetched, other);
            fetched.end_repair();
            outcome
        });
        match outcome.await.unwrap_or_else(|panic| Err(panic.into())) {
            Ok(()) => {
                apps_common::log!("repaired database {name} from replica {other}");
                return true;
            }
            Err(error) => reasons += &format!("; replica {other}: {error}"),
        }
    }
    FAILURES.emit(format_args!(
        "cannot fetch database {name} from any replica{reasons}"
    ));
    false
}

fn fetch(api: &Api, database: &Database, from: ReplicaId) -> Result<(), AnyError> {
    let path = format!("databases/{}/{}", database.id, database.begin_repair());
    let body = Handle::current().block_on(timeout(TIMEOUT, api.peers.get(from, &path)))??;
    let state = api.service.state();
    let directory = state.databases.directory();
    let new = NewFile::receive(directory, &mut BodyReader::from(body))?;
    Ok(database.install(new)?)
}

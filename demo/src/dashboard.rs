//! The demo's dashboard, which merges those of the replicas and adds buttons.

use std::io;
use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use littleraft_dashboard::frame::{Condition, Frame, MemberRole, Text};
use littleraft_dashboard::{Dashboard, Peers};
use tokio::net::TcpListener;

use crate::cluster::{Cluster, REPLICAS_MAX};
use crate::controls::{Action, Outcome, perform};
use crate::error::DemoError;

type Shared = State<Arc<Cluster>>;
type TextResult = Result<String, (StatusCode, String)>;

/// Serves the dashboard, and `/keys/KEY` for `curl`.
pub async fn serve(listener: TcpListener, cluster: &Arc<Cluster>) -> Result<(), DemoError> {
    let routes = Router::new()
        .route("/do", post(act))
        .route("/keys/{key}", get(lookup).post(put))
        .with_state(Arc::clone(cluster));
    let dashboard = Dashboard::new().custom_peers(Replicas(Arc::clone(cluster))).demo(
        routes,
        cluster.ports.dashboard_url(),
        REPLICAS_MAX,
    );
    let served = axum::serve(listener, dashboard.router(None)).await;
    served.map_err(DemoError::system("serve the dashboard"))
}

struct Replicas(Arc<Cluster>);

impl Peers for Replicas {
    fn urls(&self) -> Vec<String> {
        self.0.ids().into_iter().map(|id| self.0.client.url(id, "dashboard")).collect()
    }

    /// Adds the reason why a process does not respond, which only the parent has. A partition is
    /// detected from the reports, as in any other cluster.
    fn adjust(&self, frame: &mut Frame) {
        frame.events.extend(self.0.take_events());
        for replica in &mut frame.replicas {
            let Ok(process) = replica.id.parse().map(|id| self.0.condition(id)) else { continue };
            replica.is_isolated = process == Condition::CutOff;
            replica.condition = match (process, replica.condition) {
                (Condition::Down | Condition::Paused, _) => process,
                (_, Condition::Silent | Condition::Unknown) => Condition::Starts,
                (_, reported) => reported,
            };
        }
        frame.replicas.retain(|replica| {
            replica.role != MemberRole::None || replica.condition != Condition::Down
        });
    }
}

async fn act(State(cluster): Shared, Json(action): Json<Action>) -> (StatusCode, Json<Outcome>) {
    match perform(&cluster, action).await {
        Ok(outcome) => (StatusCode::OK, Json(outcome)),
        Err(error) => {
            let en = format!("Failed: {error}.");
            let zh = format!("失败：{error}。");
            (StatusCode::CONFLICT, Json(Outcome::Text(Text { en, zh })))
        }
    }
}

async fn put(State(cluster): Shared, Path(key): Path<String>, value: String) -> TextResult {
    let id = cluster.next_healthy().map_err(unavailable)?;
    let index = cluster.client.put(id, &key, &value).await;
    let unknown =
        |error| (StatusCode::GATEWAY_TIMEOUT, format!("{error}; the outcome is unknown\n"));
    Ok(format!("OK, log index {}\n", index.map_err(unknown)?))
}

async fn lookup(State(cluster): Shared, Path(key): Path<String>) -> TextResult {
    let id = cluster.next_healthy().map_err(unavailable)?;
    match cluster.client.lookup(id, &key).await.map_err(unavailable)? {
        Some(value) => Ok(value + "\n"),
        None => Err((StatusCode::NOT_FOUND, format!("{key} does not exist\n"))),
    }
}

fn unavailable(error: io::Error) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n"))
}

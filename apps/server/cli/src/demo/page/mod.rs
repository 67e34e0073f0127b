//! The demo's dashboard, which displays the cluster and performs the user's actions.

mod key;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::extract::State as Given;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use littleraft_dashboard::feed::now;
use littleraft_dashboard::frame::{Condition, Frame, Kind, MemberRole, PageEvent, Text};
use littleraft_dashboard::handlers::{About, Mode, events, files, same_origin_only};
use serde::Deserialize;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::DemoError;
use super::controls::{Action, ActionResult};
use super::replicas::{COUNT, SLOTS, State};
use super::watch::{DemoState, lock};
use crate::client::Connection;
use crate::page::{ClusterSubscription, follow};

/// The dashboard server, which stops on drop.
pub struct Page {
    /// The URL of the dashboard.
    pub url: String,
    _serving: JoinSet<()>,
}

/// A request from the dashboard.
#[derive(Deserialize)]
#[serde(tag = "action", rename_all = "kebab-case")]
enum DashboardRequest {
    Kill { replica: String },
    Pause { replica: String },
    Resume { replica: String },
    Start { replica: String },
    CutOff { replica: String },
    Mend { replica: String },
    Replace { replica: String },
    Add,
    Put { key: String, value: String },
    Get { key: String },
}

impl Page {
    /// Starts serving the dashboard on the loopback interface.
    pub async fn serve(stage: &Arc<DemoState>) -> Result<Self, DemoError> {
        let refused = |source| DemoError::System {
            action: "bind the dashboard's port",
            source,
        };
        let port = TcpListener::bind(("127.0.0.1", 0)).await.map_err(refused)?;
        let address = port.local_addr().map_err(refused)?;
        let group = followed(stage);
        let router = router(stage, group, address);
        let mut serving = JoinSet::new();
        // Runs until the task is aborted.
        serving.spawn(async move { drop(axum::serve(port, router).await) });
        Ok(Self {
            url: format!("http://{address}"),
            _serving: serving,
        })
    }
}

fn followed(stage: &Arc<DemoState>) -> Arc<ClusterSubscription> {
    let (endpoints, stage) = (endpoints(stage), Arc::clone(stage));
    let group = follow(endpoints, Connection::to, move |frame| {
        show_processes(&stage, frame);
    });
    Arc::new(group)
}

fn endpoints(stage: &DemoState) -> Vec<String> {
    let replicas = stage.replicas();
    (0..COUNT)
        .map(|which| replicas.client_address(which))
        .collect()
}

/// Adds the process states and user actions to `frame`, because the replicas' own reports do not
/// include this information.
fn show_processes(stage: &DemoState, frame: &mut Frame) {
    frame.events.append(&mut lock(&stage.user_events));
    let mut replicas = stage.replicas();
    for replica in &mut frame.replicas {
        let Some(which) = slot(&replica.name) else {
            continue;
        };
        replica.condition = match (replicas.state(which), replica.condition) {
            (State::Down | State::Ended(_), _) => Condition::Down,
            (State::Paused, _) => Condition::Paused,
            (State::Running, _) if replicas.is_cut_off(which) => Condition::CutOff,
            (State::Running, Condition::Silent) => Condition::Starts,
            (State::Running, condition) => condition,
        };
    }
    // Hide removed members whose process has exited.
    frame
        .replicas
        .retain(|replica| replica.part != MemberRole::None || replica.condition != Condition::Down);
}

fn slot(name: &str) -> Option<usize> {
    let number: usize = name.parse().ok()?;
    (1..=SLOTS).contains(&number).then(|| number - 1)
}

fn router(stage: &Arc<DemoState>, group: Arc<ClusterSubscription>, address: SocketAddr) -> Router {
    let about = About {
        mode: Mode::Demo,
        endpoints: endpoints(stage),
        max_replicas: SLOTS,
    };
    let frames = move || async move { events(group.watch().await) };
    let own = Router::new()
        .route("/do", post(act))
        .route("/watch", get(key::watch))
        .with_state(Arc::clone(stage))
        .route("/frames", get(frames));
    let own = own.merge(files(about));
    same_origin_only(own, address)
}

async fn act(
    Given(stage): Given<Arc<DemoState>>,
    Json(next_command): Json<DashboardRequest>,
) -> Response {
    if !stage.controls_enabled.load(Ordering::Relaxed) {
        return answer(Err(Text {
            en: "The tour is still running. Wait for it to finish, or skip it with --no-tour."
                .into(),
            zh: "演示还在进行，结束后就轮到您；加上 --no-tour 则立即开始。".into(),
        }));
    }
    let (action, replica) = match next_command {
        DashboardRequest::Kill { replica } => (Action::Kill, replica),
        DashboardRequest::Pause { replica } => (Action::Pause, replica),
        DashboardRequest::Resume { replica } => (Action::Resume, replica),
        DashboardRequest::Start { replica } => (Action::Start, replica),
        DashboardRequest::CutOff { replica } => (Action::CutOff, replica),
        DashboardRequest::Mend { replica } => (Action::Mend, replica),
        DashboardRequest::Replace { replica } => {
            return answer(match slot(&replica) {
                Some(which) => stage.replace(which).await,
                None => unknown(&replica),
            });
        }
        DashboardRequest::Add => return answer(stage.add().await),
        DashboardRequest::Put { key, value } => {
            return answer(key::put(&stage, &key, &value).await);
        }
        DashboardRequest::Get { key } => {
            return match key::get(&stage, &key).await {
                Some(value) => Json(value).into_response(),
                None => answer(Err(key::no_leader())),
            };
        }
    };
    let Some(which) = slot(&replica) else {
        return answer(unknown(&replica));
    };
    // The election may be over before the action returns, and must appear after its cause.
    let time = now();
    let done = stage.act(action, which);
    if let Ok(text) = &done {
        lock(&stage.user_events).push(PageEvent {
            time,
            kind: Kind::Remark,
            is_cause: matches!(action, Action::Kill | Action::Pause | Action::CutOff),
            text: text.clone(),
            ..PageEvent::default()
        });
    }
    answer(done)
}

fn unknown(replica: &str) -> ActionResult {
    Err(Text {
        en: format!("There is no replica {replica}."),
        zh: format!("没有副本 {replica}。"),
    })
}

fn answer(done: ActionResult) -> Response {
    let (code, text) = match done {
        Ok(text) => (StatusCode::OK, text),
        Err(text) => (StatusCode::CONFLICT, text),
    };
    (code, Json(json!({ "text": text }))).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::demo::replicas::name;

    #[test]
    fn replica_names_map_to_slots() {
        assert!((0..SLOTS).all(|which| slot(&name(which)) == Some(which)));
        assert_eq!([slot("0"), slot("11"), slot("x")], [None; 3]);
    }
}

//! The actions behind the dashboard's buttons.

use std::error::Error;

use littleraft_dashboard::frame::{Condition, Text};
use serde::{Deserialize, Serialize};

use crate::cluster::{Cluster, REPLICAS_MAX};

/// A click on a button.
#[derive(Deserialize)]
#[serde(tag = "action", rename_all = "kebab-case")]
pub enum Action {
    Kill { replica: String },
    Start { replica: String },
    Pause { replica: String },
    Resume { replica: String },
    CutOff { replica: String },
    Reconnect { replica: String },
    Replace { replica: String },
    Add,
    Put { key: String, value: String },
    Get { key: String },
}

/// The response to an action.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    Text(Text),
    Value(Option<String>),
}

type ActionResult<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// Performs an action.
pub async fn perform(cluster: &Cluster, action: Action) -> ActionResult<Outcome> {
    let healthy = || cluster.next_healthy();
    let (en, zh) = match action {
        Action::Get { key } => {
            return Ok(Outcome::Value(cluster.client.lookup(healthy()?, &key).await?));
        }
        Action::Put { key, value } => {
            let index = cluster.client.put(healthy()?, &key, &value).await?;
            (format!("OK, log index {index}."), format!("成功，日志索引 {index}。"))
        }
        _ if !cluster.has_controls() => {
            return Err("the tour is still running; skip it with `cargo run -- --no-tour`".into());
        }
        Action::Kill { replica } => {
            let id = find(cluster, &replica)?;
            if !cluster.kill(id) {
                return Err(format!("replica {id} is already down").into());
            }
            (format!("Replica {id} was killed."), format!("副本 {id} 已被杀死。"))
        }
        Action::Start { replica } => {
            let id = find_in(cluster, &replica, Condition::Down)?;
            cluster.start(id)?;
            announce(cluster, id, false, "was restarted", "已重新启动")
        }
        Action::Pause { replica } => {
            let id = find_in(cluster, &replica, Condition::Runs)?;
            cluster.set_paused(id, true)?;
            announce(cluster, id, true, "was paused (SIGSTOP)", "已暂停（SIGSTOP）")
        }
        Action::Resume { replica } => {
            let id = find_in(cluster, &replica, Condition::Paused)?;
            cluster.set_paused(id, false)?;
            announce(cluster, id, false, "was resumed (SIGCONT)", "继续运行（SIGCONT）")
        }
        Action::CutOff { replica } => {
            let id = find_in(cluster, &replica, Condition::Runs)?;
            cluster.set_partitioned(id, true)?;
            announce(cluster, id, true, "was partitioned", "已与其他副本断开")
        }
        Action::Reconnect { replica } => {
            let id = find_in(cluster, &replica, Condition::CutOff)?;
            cluster.set_partitioned(id, false)?;
            announce(cluster, id, false, "was reconnected", "已恢复连接")
        }
        Action::Replace { replica } => {
            let id = find(cluster, &replica)?;
            cluster.client.remove(healthy()?, id).await?;
            if !cluster.forget(id) {
                return Err(format!("replica {id} has already been replaced").into());
            }
            add(cluster)?
        }
        Action::Add => add(cluster)?,
    };
    Ok(Outcome::Text(Text { en, zh }))
}

fn add(cluster: &Cluster) -> ActionResult<(String, String)> {
    let too_many = || format!("the demo supports at most {REPLICAS_MAX} replicas");
    let id = cluster.reserve_id().ok_or_else(too_many)?;
    cluster.start(id)?;
    let en = "is joining with an empty disk, and becomes a voter once it has caught up";
    Ok(announce(cluster, id, false, en, "以空磁盘加入，追上日志后获得投票权"))
}

/// Adds a sentence about a replica to the timeline, and returns it.
fn announce(cluster: &Cluster, id: u64, is_cause: bool, en: &str, zh: &str) -> (String, String) {
    cluster.add_event(id, is_cause, en, zh);
    (format!("Replica {id} {en}."), format!("副本 {id} {zh}。"))
}

fn find(cluster: &Cluster, name: &str) -> ActionResult<u64> {
    let id = name.parse().ok().filter(|id| cluster.ids().contains(id));
    Ok(id.ok_or_else(|| format!("there is no replica {name}"))?)
}

/// Finds a replica to which an action applies only in one condition.
fn find_in(cluster: &Cluster, name: &str, expected: Condition) -> ActionResult<u64> {
    let id = find(cluster, name)?;
    if cluster.condition(id) != expected {
        return Err(
            format!("the action does not apply to the current state of replica {id}").into()
        );
    }
    Ok(id)
}

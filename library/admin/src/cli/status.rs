//! The `status` command, which also works without a quorum.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use littleraft::membership::Member;
use littleraft_dashboard::diagnosis::Problem;
use serde_json::{Value, json};

use super::Error;
use super::client::Client;
use super::member::describe;
use super::output::{Output, table};
use crate::problem;
use crate::protocol::Report;

pub(super) const HEALTHY: &str = "ok";
const CELL_BYTES_MAX: usize = 300;

pub(super) async fn print(client: &Client, output: Output) -> Result<(), Error> {
    let report = client.report();
    let mut rows = join_all(report.members.iter().map(|member| row(client, member))).await;
    if rows.is_empty() {
        // A replica that is starting or joining may have no members yet.
        rows.push(json!({"id": report.id, "health": report.problem}));
    }
    let mut columns = vec!["id", "address", "role", "term", "committed", "applied", "health"];
    if rows.iter().any(|row| row["version"].is_string()) {
        columns.insert(4, "version");
    }
    if rows.iter().any(|row| row["warning"].is_string()) {
        columns.push("warning");
    }
    let cluster = report.cluster.map(|id| format!("{id:x}"));
    let json = json!({"cluster": cluster, "members": rows});
    let hints = extract_hints(&mut rows);
    output.print(json, table(&columns, &rows) + &hints)?;
    let healthy = rows.iter().filter(|row| row["health"] == HEALTHY).count();
    let total = rows.len();
    if healthy < total {
        return Err(Error::Unhealthy { healthy, total });
    }
    Ok(())
}

/// Removes the hints from the problems that are too long for a table, and returns each hint once.
fn extract_hints(rows: &mut [Value]) -> String {
    let mut hints = BTreeSet::new();
    for row in rows {
        let problem = row["health"].as_str().filter(|problem| problem.len() > CELL_BYTES_MAX);
        if let Some((fact, hint)) = problem.and_then(|problem| problem.split_once("; ")) {
            hints.insert(format!("\n\n- {}", hint.replace("; ", "\n- ")));
            row["health"] = fact.into();
        }
    }
    hints.into_iter().collect()
}

/// Describes the state machine version, unless the application declares none.
fn version(report: &Report) -> Option<String> {
    let cluster = report.state_machine_version;
    match report.binary_version {
        0 => None,
        binary if binary == cluster => Some(binary.to_string()),
        binary => Some(format!("{binary} (cluster: {cluster})")),
    }
}

async fn row(client: &Client, member: &Member) -> Value {
    let mut row = describe(member);
    match client.connect_to(member).await {
        Ok(client) => {
            let report = client.report();
            if report.leader == Some(member.id) {
                row["role"] = "leader".into();
            }
            if let Some(version) = version(report) {
                row["version"] = version.into();
            }
            row["term"] = report.term.into();
            row["committed"] = report.committed.into();
            row["applied"] = report.applied.into();
            row["health"] = report.problem.as_deref().unwrap_or(HEALTHY).into();
            row["warning"] = report.warning.as_deref().into();
        }
        Err(reason) => {
            // The admin port was tried on the recorded host, which the member may have left.
            let moved = client.report().moved.get(&member.id);
            let moved = moved.map(|address| problem::describe(member.id, Problem::Moved(address)));
            row["health"] = moved.unwrap_or(reason).into();
        }
    }
    row
}

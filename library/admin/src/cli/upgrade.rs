//! The `finish-upgrade` command.

use serde_json::json;
use tokio::time::timeout;

use super::Error;
use super::client::{Client, Probed, parse};
use super::hosts::collect_reports;
use super::output::Output;
use crate::http::{RequestError, lost};
use crate::protocol::RESPONSE_TIMEOUT;

const PATH: &str = "/finish-upgrade";

/// Finishes the upgrade of a cluster, or of one group.
pub(super) async fn finish(client: &Client, output: Output) -> Result<(), Error> {
    let previous = client.report().state_machine_version;
    let version: u32 = client.post(PATH, &()).await?;
    let text = if version > previous {
        format!("raised the state machine version from {previous} to {version}")
    } else {
        format!(
            "the upgrade is finished, and the cluster has version {version} of the state machine"
        )
    };
    output.print(json!({"state_machine_version": version}), text)
}

/// Finishes the upgrade of the groups of every host, including hosts that are not in the endpoints.
pub(super) async fn finish_on_hosts(probed: Probed, output: Output) -> Result<(), Error> {
    let http = probed.http.clone();
    let mut endpoints = Vec::new();
    for (id, (_, reached)) in collect_reports(probed).await? {
        let endpoint = reached.map_err(|reason| Error::Host(id, RequestError::Failed(reason)))?;
        endpoints.push(endpoint);
    }
    for endpoint in &endpoints {
        let request = async {
            let response = http.open(&endpoint.address, PATH, Some("null".into()));
            parse::<()>(timeout(RESPONSE_TIMEOUT, response).await.map_err(lost)??).await
        };
        request.await.map_err(|error| Error::Host(endpoint.report.id, error))?;
    }
    let versions = endpoints.iter().map(|endpoint| endpoint.report.state_machine_version);
    let version = versions.min().unwrap_or(0);
    let text = format!("all groups have version {version} of the state machine");
    output.print(json!({"state_machine_version": version}), text)
}

//! The commands for hosts with groups: `status` without a group, and `drain`.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::Error;
use super::client::{Endpoint, Probed, Target, parse};
use super::output::{Output, table};
use super::status::HEALTHY;
use crate::announce::with_port;
use crate::http::{Http, lost};
use crate::protocol::{HostAddress, HostReport, RESPONSE_TIMEOUT};

/// The peer address of each host by id, with its endpoint or the reason why it is unreachable.
type Reports = BTreeMap<u64, (String, Result<Endpoint<HostReport>, String>)>;

/// The arguments of `drain`.
#[derive(clap::Args, Clone, Debug)]
pub(super) struct DrainArgs {
    /// End the drain, so that the host receives its share of the leaders again
    #[arg(long)]
    cancel: bool,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    target: Target,
}

impl DrainArgs {
    pub(super) async fn run(&self) -> Result<(), Error> {
        // The environment usually lists all hosts, and the command must not pick one of them.
        if self.target.endpoint_count() > 1 {
            return Err(Error::NotOneHost);
        }
        let probed = self.target.probe(None).await?;
        if !probed.has_hosts() {
            return Err(Error::NotOneHost);
        }
        let Endpoint { address, report } = &probed.endpoints[0];
        let response = probed.http.open(address, "/drain", Some((!self.cancel).to_string()));
        let response = timeout(RESPONSE_TIMEOUT, response).await.map_err(lost)?;
        let is_draining: bool = parse(response?).await?;
        let id = &report["id"];
        let state = if is_draining { "is drained" } else { "accepts leaders again" };
        self.output.print(json!({"id": id, "draining": is_draining}), format!("host {id} {state}"))
    }
}

/// Prints one row for each host, followed by the groups that have a problem or a warning.
pub(super) async fn print_status(probed: Probed, output: Output) -> Result<(), Error> {
    let errors = probed.errors.clone();
    let reports = collect_reports(probed).await?;
    let hosts: Vec<Value> = reports.keys().map(|id| host_row(*id, &reports)).collect();
    let reached =
        reports.values().flat_map(|(_, endpoint)| endpoint).map(|reached| &reached.report);
    let groups: Vec<Value> = reached.flat_map(group_rows).collect();
    let mut text = table(&["id", "address", "groups", "leaders", "draining", "health"], &hosts);
    if !groups.is_empty() {
        text += &format!("\n\n{}", table(&["host", "group", "problem"], &groups));
    }
    output.print(json!({"hosts": hosts, "groups": groups}), text)?;
    let problems: Vec<String> = hosts
        .iter()
        .filter(|row| row["health"] != HEALTHY)
        .map(|row| format!("host {}: {}", row["id"], row["health"].as_str().unwrap_or_default()))
        .collect();
    if !problems.is_empty() {
        return Err(Error::UnhealthyHosts(problems));
    }
    // A wiped host lists no other host, until one of them reaches it.
    if errors.is_empty() { Ok(()) } else { Err(Error::SilentEndpoints(errors)) }
}

/// Follows the hosts that each report lists, because a host lists only those that share its groups.
pub(super) async fn collect_reports(probed: Probed) -> Result<Reports, Error> {
    let mut reports = Reports::new();
    for endpoint in probed.endpoints {
        let endpoint = Endpoint::<HostReport>::decode(endpoint);
        let endpoint = endpoint.map_err(|error| Error::Unreachable(vec![error]))?;
        let report = &endpoint.report;
        let address = report.hosts.first().map(|own| own.address.clone()).unwrap_or_default();
        reports.insert(report.id, (address, Ok(endpoint)));
    }
    loop {
        let reached = reports.values().flat_map(|(_, endpoint)| endpoint);
        let listed = reached.flat_map(|endpoint| &endpoint.report.hosts);
        let mut new: Vec<_> =
            listed.filter(|host| !reports.contains_key(&host.id)).cloned().collect();
        if new.is_empty() {
            return Ok(reports);
        }
        new.sort_by_key(|host| (host.id, host.admin_port.is_none()));
        new.dedup_by_key(|host| host.id);
        let results = join_all(new.iter().map(|host| request_report(&probed.http, host))).await;
        for (host, result) in new.into_iter().zip(results) {
            reports.insert(host.id, (host.address, result));
        }
    }
}

async fn request_report(http: &Http, host: &HostAddress) -> Result<Endpoint<HostReport>, String> {
    let address = host.admin_port.and_then(|port| with_port(&host.address, port));
    let address =
        address.ok_or("unreachable: no admin port is known; start it, or add it to --endpoints")?;
    let probed = Endpoint::<HostReport>::probe(http, &address, None).await;
    let endpoint = probed.map_err(|error| format!("unreachable: {error}"))?;
    if endpoint.report.id != host.id {
        return Err("a different host is at this address".into());
    }
    Ok(endpoint)
}

fn host_row(id: u64, reports: &Reports) -> Value {
    let (address, endpoint) = &reports[&id];
    match endpoint {
        Ok(Endpoint { report, .. }) => json!({
            "id": id,
            "address": address,
            "groups": report.groups,
            "leaders": report.leaders,
            "draining": report.is_draining,
            "health": report.problem.clone().or_else(|| broken_link(report, reports)).unwrap_or(HEALTHY.into()),
        }),
        Err(reason) => json!({"id": id, "address": address, "health": reason}),
    }
}

/// Describes a running host that `report` cannot reach. One that is down has its own row.
fn broken_link(report: &HostReport, reports: &Reports) -> Option<String> {
    let is_running = |id| reports.get(&id).is_some_and(|(_, endpoint)| endpoint.is_ok());
    let other = report.hosts.iter().find(|host| host.is_down && is_running(host.id))?;
    Some(format!("receives no heartbeats from host {}", other.id))
}

fn group_rows(report: &HostReport) -> impl Iterator<Item = Value> {
    let warnings = report.warnings.iter().map(|(group, text)| (*group, format!("warning: {text}")));
    let problems = report.unhealthy.iter().cloned().chain(warnings);
    problems.map(|(group, problem)| json!({"host": report.id, "group": group, "problem": problem}))
}

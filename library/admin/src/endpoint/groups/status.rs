//! The status of a host, which checks each of its groups.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use futures_util::future::join_all;
use littleraft::raw::RawStateMachine;
use littleraft::status::{self, Status};

use super::host::Host;
use super::readiness;
use crate::endpoint::api::check_health;
use crate::protocol::{HostAddress, HostReport};

/// The number of problems in a report, and the number of warnings.
const REPORTED_GROUPS_MAX: usize = 20;

/// A host counts as healthy only if it is ready and all its groups are healthy.
pub(super) async fn report<M: RawStateMachine>(
    State(host): State<Arc<Host<M>>>,
) -> Json<HostReport> {
    let listing = host.listing();
    let checks = join_all(listing.all.iter().map(|&group| check_group(&host, group))).await;
    let mut unhealthy = Vec::new();
    let mut warnings = Vec::new();
    for (&group, (problem, warning)) in listing.all.iter().zip(checks) {
        unhealthy.extend(problem.map(|problem| (group, problem)));
        warnings.extend(warning.map(|warning| (group, warning)));
    }
    let groups = listing.all.len();
    let summary = format!("{} of {groups} groups are unhealthy", unhealthy.len());
    let problem = readiness::check(&host).err().or((!unhealthy.is_empty()).then_some(summary));
    unhealthy.truncate(REPORTED_GROUPS_MAX);
    warnings.truncate(REPORTED_GROUPS_MAX);

    let hosts = host.groups.hosts();
    let own = hosts[0].clone();
    let hosts = hosts.into_iter().map(|host| HostAddress {
        id: host.id,
        address: host.address,
        admin_port: host.admin_port,
    });
    Json(HostReport {
        id: own.id,
        hosts: hosts.collect(),
        groups,
        leaders: own.leaders,
        is_draining: own.is_draining,
        problem,
        unhealthy,
        warnings,
        state_machine_version: Some(M::VERSION),
    })
}

/// Returns the problem and the warning of a group.
async fn check_group<M: RawStateMachine>(
    host: &Host<M>,
    group: u64,
) -> (Option<String>, Option<String>) {
    let replica = match host.groups.get(group) {
        Ok(replica) => replica,
        Err(error) => return (Some(error.to_string()), None),
    };
    match check_health(&host.target(group, BTreeMap::new())).await {
        Ok(report) => {
            (report.problem.or_else(|| check_followers(&replica.status())), report.warning)
        }
        Err(_) => (Some("the replica is not running".into()), None),
    }
}

/// Returns a member that this leader misses. Its own host may not notice, because it has not opened
/// the group yet, or runs another cluster with the same group id.
fn check_followers(status: &Status) -> Option<String> {
    let mut others = status.membership.members.iter().filter(|member| member.id != status.id);
    let absent =
        others.find(|member| status.followers.iter().all(|follower| follower.id != member.id));
    let absent = absent.filter(|_| status.state == status::State::Leader)?;
    Some(format!("replica {} does not respond to this leader", absent.id))
}

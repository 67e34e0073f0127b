//! The status of a host, which checks each of its groups.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::Uri;
use futures_util::future::join_all;
use littleraft::error::StopReason;
use littleraft::membership::{Member, Role};
use littleraft::raw::RawStateMachine;
use littleraft::status::{self, Status};
use littleraft_dashboard::diagnosis::is_read_replica;
use littleraft_groups::HostStatus;
use tokio::task::spawn_blocking;

use super::host::Host;
use super::readiness;
use crate::endpoint::api::{ApiError, ApiResult, check_health};
use crate::protocol::{GroupReport, HostAddress, HostReport};

/// The number of problems in a report, and the number of warnings.
const REPORTED_GROUPS_MAX: usize = 20;

/// A host counts as healthy only if it is ready and all its groups are healthy.
pub(super) async fn report<M: RawStateMachine>(
    State(host): State<Arc<Host<M>>>,
) -> Json<HostReport> {
    let listing = host.listing();
    let hosts = host.groups.hosts();
    let checks = join_all(listing.all.iter().map(|&group| check_group(&host, group, &hosts))).await;
    let mut unhealthy = Vec::new();
    let mut warnings = Vec::new();
    for (&group, (problem, warning)) in listing.all.iter().zip(checks) {
        unhealthy.extend(problem.map(|problem| (group, problem)));
        warnings.extend(warning.map(|warning| (group, warning)));
    }
    let groups = listing.all.len();
    let summary = format!("{} of {groups} groups are unhealthy", unhealthy.len());
    let not_ready = readiness::check(&host).err().map(|reason| reason.to_string());
    let problem = not_ready.or((!unhealthy.is_empty()).then_some(summary));
    unhealthy.truncate(REPORTED_GROUPS_MAX);
    warnings.truncate(REPORTED_GROUPS_MAX);

    let own = hosts[0].clone();
    let hosts = hosts.into_iter().map(|host| HostAddress {
        id: host.id,
        address: host.address,
        admin_port: host.admin_port,
        is_down: !host.is_up,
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
        state_machine_version: M::VERSION,
    })
}

/// Lists the groups as they are on the disk now, so that a backup includes the newest ones. With
/// the query `deleted`, the deleted ones follow.
pub(super) async fn list<M: RawStateMachine>(
    State(host): State<Arc<Host<M>>>,
    uri: Uri,
) -> ApiResult<Vec<GroupReport>> {
    let reports = spawn_blocking(move || {
        let report = |id| match host.groups.get(id) {
            Ok(replica) => group_report(id, &replica.status()),
            Err(_) => GroupReport { id, ..GroupReport::default() },
        };
        let mut reports: Vec<_> = host.groups.list()?.into_iter().map(report).collect();
        if uri.query() == Some("deleted") {
            let report = |(id, cluster)| GroupReport {
                id,
                cluster,
                is_deleted: true,
                ..GroupReport::default()
            };
            reports.extend(host.groups.deleted()?.into_iter().map(report));
        }
        Ok::<_, littleraft_groups::Error>(reports)
    });
    reports.await.map_err(ApiError::unavailable)?.map(Json).map_err(ApiError::failed)
}

fn group_report(id: u64, status: &Status) -> GroupReport {
    let select = |matches: &dyn Fn(&Member) -> bool| {
        let members = status.membership.members.iter();
        members.filter(|member| matches(member)).map(|member| member.id.0).collect()
    };
    GroupReport {
        id,
        cluster: status.cluster_id,
        hosts: select(&|member| member.role == Role::Voter && !member.is_witness),
        learners: select(&|member| is_read_replica(status, member.id) && !member.is_witness),
        witnesses: select(&|member| member.role == Role::Voter && member.is_witness),
        is_deleted: status.stopped == Some(StopReason::Deleted),
        version: status.membership.version,
        leader: status.leader.map(|leader| leader.0),
    }
}

/// Returns the problem and the warning of a group.
async fn check_group<M: RawStateMachine>(
    host: &Host<M>,
    group: u64,
    hosts: &[HostStatus],
) -> (Option<String>, Option<String>) {
    let replica = match host.groups.get(group) {
        Ok(replica) => replica,
        Err(error) => return (Some(error.to_string()), None),
    };
    match check_health(&host.target(group, BTreeMap::new())).await {
        Ok(report) => {
            (report.problem.or_else(|| check_followers(&replica.status(), hosts)), report.warning)
        }
        Err(_) => (Some("the replica is not running".into()), None),
    }
}

/// Returns a member that this leader misses. Its own host may not notice, because it has not opened
/// the group yet, or runs another cluster with the same group id. A host that is down is
/// reported once, and not for each group.
fn check_followers(status: &Status, hosts: &[HostStatus]) -> Option<String> {
    let is_down = |id| hosts.iter().any(|host| host.id == id && !host.is_up);
    let members = status.membership.members.iter();
    let mut others = members.filter(|member| member.id != status.id && !is_down(member.id.0));
    let absent =
        others.find(|member| status.followers.iter().all(|follower| follower.id != member.id));
    let absent = absent.filter(|_| status.state == status::State::Leader)?;
    Some(format!("replica {} does not respond to this leader", absent.id))
}

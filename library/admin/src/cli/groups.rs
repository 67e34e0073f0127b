//! The commands for the groups of a set of hosts: `groups`, `delete-group`, and `backup` without a
//! group.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{fs, io};

use axum::body::to_bytes;
use littleraft::disk::{Disk, RealDisk};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::client::{Probed, Target, parse};
use super::hosts::collect_reports;
use super::output::{Output, table};
use super::placement::Placement;
use super::{Error, backup};
use crate::http::{Http, RequestError, lost};
use crate::protocol::{GroupReport, RESPONSE_TIMEOUT};

/// The file that has the reasons why a backup of all groups may lack some, if there are any.
pub(super) const FAILURES: &str = "failures.txt";
/// The routes that list the groups of a host.
const LIVE: &str = "/groups";
const WITH_DELETED: &str = "/groups?deleted";
/// The deleted groups accumulate, and this is enough for millions.
const LIST_BYTES_MAX: usize = 1 << 30;

/// What all hosts that respond report about their groups.
struct Survey {
    http: Http,
    /// The endpoints of those hosts.
    endpoints: Vec<String>,
    groups: BTreeMap<u64, Group>,
    /// Complete only with the route [`WITH_DELETED`].
    deleted: BTreeSet<u64>,
    /// Why each other host has not responded.
    errors: Vec<String>,
}

struct Group {
    /// The newest report.
    report: GroupReport,
    /// The endpoints of the hosts that have the group, starting with that of the report.
    endpoints: Vec<String>,
}

pub(super) async fn list(probed: Probed, output: Output) -> Result<(), Error> {
    let survey = Survey::take(probed, LIVE).await?;
    let reports = || survey.groups.values().map(|group| &group.report);
    let rows: Vec<Value> = reports()
        .map(|report| json!({"group": report.id, "hosts": report.hosts, "leader": report.leader}))
        .collect();
    output.print(json!({"groups": rows}), table(&["group", "hosts", "leader"], &rows))?;
    survey.errors.iter().for_each(|error| eprintln!("warning: {error}"));
    Ok(())
}

/// Saves each group in a new directory, so that nothing is replaced, and no deleted group remains.
pub(super) async fn back_up(probed: Probed, dir: &Path, output: Output) -> Result<(), Error> {
    if dir.try_exists()? && !fs::read_dir(dir).is_ok_and(|mut files| files.next().is_none()) {
        let text =
            format!("{} already exists; back up all groups into a new directory", dir.display());
        return Err(io::Error::new(io::ErrorKind::AlreadyExists, text).into());
    }
    let mut survey = Survey::take(probed, WITH_DELETED).await?;
    RealDisk.create_dir(dir)?;
    let mut placement = Placement::default();
    let failures = survey.save_all(dir, &mut placement).await;
    if !failures.is_empty() {
        let path = std::path::absolute(dir)?.join(FAILURES);
        RealDisk.replace_file(&path, failures.join("; ").as_bytes())?;
    }
    placement.deleted = survey.deleted;
    placement.deleted.retain(|id| !placement.voters.contains_key(id));
    placement.save(dir)?;
    let ids: Vec<_> = placement.voters.keys().collect();
    let hosts = placement.hosts();
    let text = format!("saved {} groups of the hosts {hosts:?} in {}", ids.len(), dir.display());
    output.print(json!({"groups": ids, "hosts": hosts}), text)?;
    if failures.is_empty() { Ok(()) } else { Err(Error::IncompleteBackup(failures)) }
}

pub(super) fn file_name(group: u64) -> String {
    format!("{group}.backup")
}

/// Probes the endpoints. A `group` that none of them has is found on the hosts that they know.
pub(super) async fn probe(target: &Target, group: Option<u64>) -> Result<Probed, Error> {
    match (target.probe(group).await, group) {
        (Err(Error::Unreachable(_)), Some(group)) => {
            Survey::take(target.probe(None).await?, LIVE).await?.probe(group).await
        }
        (probed, _) => probed,
    }
}

pub(super) async fn delete(probed: Probed, id: u64, output: Output) -> Result<(), Error> {
    let survey = Survey::take(probed, WITH_DELETED).await?;
    if survey.deleted.contains(&id) {
        if !survey.errors.is_empty() {
            return Err(Error::MaybeRestored(id, survey.errors));
        }
    } else {
        let group = survey.groups.get(&id).ok_or(Error::UnknownGroup(id))?;
        let response = survey.http.open(&group.endpoints[0], "/delete-group", Some(id.to_string()));
        parse::<()>(timeout(2 * RESPONSE_TIMEOUT, response).await.map_err(lost)??).await?;
    }
    output.print(json!({"deleted": id}), format!("group {id} is deleted"))
}

impl Survey {
    async fn take(probed: Probed, route: &str) -> Result<Self, Error> {
        if !probed.has_hosts() {
            return Err(Error::NoHosts);
        }
        let (http, errors) = (probed.http.clone(), probed.errors.clone());
        let (endpoints, groups, deleted) = Default::default();
        let mut survey = Self { http, endpoints, groups, deleted, errors };
        let mut deletions = Vec::new();
        for (id, (_, reached)) in collect_reports(probed).await? {
            match reached {
                Ok(host) => {
                    let reports = survey.request_groups(&host.address, route).await;
                    let mut reports = reports.map_err(|error| Error::Host(id, error))?;
                    deletions.extend(reports.extract_if(.., |report| report.is_deleted));
                    survey.add(host.address, reports);
                }
                Err(reason) => survey.errors.push(format!("host {id}: {reason}")),
            }
        }
        deletions.iter().for_each(|deletion| survey.add_deletion(deletion));
        Ok(survey)
    }

    async fn repeat(&self) -> Result<Self, Error> {
        let addresses: Vec<&str> = self.endpoints.iter().map(String::as_str).collect();
        Self::take(Probed::new(self.http.clone(), &addresses, None).await?, WITH_DELETED).await
    }

    async fn request_groups(
        &self,
        endpoint: &str,
        route: &str,
    ) -> Result<Vec<GroupReport>, RequestError> {
        let request = async {
            let body = self.http.open(endpoint, route, None).await?;
            let bytes = to_bytes(body, LIST_BYTES_MAX).await.map_err(lost)?;
            serde_json::from_slice(&bytes).map_err(lost)
        };
        timeout(2 * RESPONSE_TIMEOUT, request).await.map_err(lost)?
    }

    fn add(&mut self, endpoint: String, reports: Vec<GroupReport>) {
        let rank = |report: &GroupReport| (report.leader.is_some(), report.version);
        for report in reports {
            let new = || Group { report: report.clone(), endpoints: Vec::new() };
            let group = self.groups.entry(report.id).or_insert_with(new);
            group.endpoints.push(endpoint.clone());
            if rank(&report) > rank(&group.report) {
                group.report = report;
                group.endpoints.rotate_right(1);
            }
        }
        self.endpoints.push(endpoint);
    }

    /// Removes a group that some hosts have not discarded yet, unless it may have been restored.
    fn add_deletion(&mut self, GroupReport { id, cluster, .. }: &GroupReport) {
        let is_same = |group: &Group| cluster.is_some() && group.report.cluster == *cluster;
        if self.groups.get(id).is_none_or(is_same) {
            self.groups.remove(id);
            self.deleted.insert(*id);
        }
    }

    async fn probe(&self, id: u64) -> Result<Probed, Error> {
        let group = self.groups.get(&id).ok_or(Error::UnknownGroup(id))?;
        let addresses: Vec<&str> = group.endpoints.iter().map(String::as_str).collect();
        Probed::new(self.http.clone(), &addresses, Some(id)).await.map_err(|error| match error {
            Error::Unreachable(reasons) => Error::GroupNotRunning(id, reasons),
            other => other,
        })
    }

    /// Saves all groups in `dir`, and returns the reasons why some may be missing.
    async fn save_all(&mut self, dir: &Path, placement: &mut Placement) -> Vec<String> {
        let mut failed = self.save_groups(self.groups.keys().copied(), dir, placement).await;
        // Such a host may have a group that no other host knows.
        let mut silent_hosts = BTreeSet::from_iter(self.errors.clone());
        // A group may have started, moved or been deleted since.
        if !failed.is_empty() {
            match self.repeat().await {
                Ok(again) => {
                    *self = again;
                    silent_hosts.extend(self.errors.iter().cloned());
                    let remaining = failed.into_keys().filter(|id| !self.deleted.contains(id));
                    failed = self.save_groups(remaining, dir, placement).await;
                }
                Err(error) => _ = silent_hosts.insert(error.to_string()),
            }
        }
        let failures = failed.iter().map(|(id, error)| format!("group {id}: {error}"));
        failures.chain(silent_hosts).collect()
    }

    /// Saves groups in `dir`, and returns the errors of those that it has not added to `placement`.
    async fn save_groups(
        &self,
        ids: impl Iterator<Item = u64>,
        dir: &Path,
        placement: &mut Placement,
    ) -> BTreeMap<u64, Error> {
        let mut failed = BTreeMap::new();
        for id in ids {
            let save = async {
                let client = self.probe(id).await?.into_client()?;
                if self.groups[&id].report.hosts.is_empty() {
                    return Err(Error::GroupNotRunning(id, vec!["its members are unknown".into()]));
                }
                backup::save_file(&client, &dir.join(file_name(id))).await
            };
            match save.await {
                Ok(_) => placement.add(&self.groups[&id].report),
                Err(error) => drop(failed.insert(id, error)),
            }
        }
        failed
    }
}

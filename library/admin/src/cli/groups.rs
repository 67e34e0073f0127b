//! The commands for all groups of a set of hosts: `groups`, and `backup` without a group.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{fs, io};

use littleraft::disk::{Disk, RealDisk};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::client::{Probed, parse};
use super::hosts::collect_reports;
use super::output::{Output, table};
use super::{Error, backup};
use crate::http::{Http, RequestError, lost};
use crate::protocol::{GroupReport, RESPONSE_TIMEOUT};

/// The file in a backup of all groups that has the hosts of each one. It is written last.
pub(super) const PLACEMENT: &str = "groups.json";
/// The file that has the reasons why such a backup may lack groups, if there are any.
pub(super) const FAILURES: &str = "failures.txt";

/// The hosts of each group.
pub(super) type Placement = BTreeMap<u64, Vec<u64>>;

/// What all hosts that respond report about their groups.
struct Survey {
    http: Http,
    groups: BTreeMap<u64, Group>,
    /// Why each other host has not responded.
    errors: Vec<String>,
}

struct Group {
    /// The newest report.
    report: GroupReport,
    /// The endpoints of the hosts that have the group.
    endpoints: Vec<String>,
}

pub(super) async fn list(probed: Probed, output: Output) -> Result<(), Error> {
    let survey = Survey::take(probed).await?;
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
    let survey = Survey::take(probed).await?;
    RealDisk.create_dir(dir)?;
    let mut placement = Placement::new();
    let mut failures = Vec::new();
    for (&id, group) in &survey.groups {
        match survey.back_up_group(id, &dir.join(file_name(id))).await {
            Ok(()) => drop(placement.insert(id, group.report.hosts.clone())),
            Err(error) => failures.push(format!("group {id}: {error}")),
        }
    }
    // Such a host may have a group that no other host knows.
    failures.extend(survey.errors);
    let save =
        |name, bytes: &[u8]| RealDisk.replace_file(&std::path::absolute(dir)?.join(name), bytes);
    if !failures.is_empty() {
        save(FAILURES, failures.join("; ").as_bytes())?;
    }
    save(PLACEMENT, &serde_json::to_vec(&placement).map_err(io::Error::from)?)?;
    let ids: Vec<_> = placement.keys().collect();
    let hosts: BTreeSet<_> = placement.values().flatten().collect();
    let text = format!("saved {} groups of the hosts {hosts:?} in {}", ids.len(), dir.display());
    output.print(json!({"groups": ids, "hosts": hosts}), text)?;
    if failures.is_empty() { Ok(()) } else { Err(Error::IncompleteBackup(failures)) }
}

pub(super) fn file_name(group: u64) -> String {
    format!("{group}.backup")
}

/// Finds a group on the hosts that the `probed` ones know.
pub(super) async fn find(probed: Probed, group: u64) -> Result<Probed, Error> {
    let survey = Survey::take(probed).await?;
    survey.probe(group).await
}

impl Survey {
    async fn take(probed: Probed) -> Result<Self, Error> {
        if !probed.has_hosts() {
            return Err(Error::NoHosts);
        }
        let mut survey = Self {
            http: probed.http.clone(),
            groups: BTreeMap::new(),
            errors: probed.errors.clone(),
        };
        for (id, (_, reached)) in collect_reports(probed).await? {
            match reached {
                Ok(host) => {
                    let reports = survey.request_groups(&host.address).await;
                    survey.add(&host.address, reports.map_err(|error| Error::Host(id, error))?);
                }
                Err(reason) => survey.errors.push(format!("host {id}: {reason}")),
            }
        }
        Ok(survey)
    }

    async fn request_groups(&self, endpoint: &str) -> Result<Vec<GroupReport>, RequestError> {
        let response = timeout(RESPONSE_TIMEOUT, self.http.open(endpoint, "/groups", None));
        parse(response.await.map_err(lost)??).await
    }

    fn add(&mut self, endpoint: &str, reports: Vec<GroupReport>) {
        let rank = |report: &GroupReport| (report.leader.is_some(), report.version);
        for report in reports {
            let new = || Group { report: report.clone(), endpoints: Vec::new() };
            let group = self.groups.entry(report.id).or_insert_with(new);
            group.endpoints.push(endpoint.into());
            if rank(&report) > rank(&group.report) {
                group.report = report;
            }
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

    async fn back_up_group(&self, id: u64, path: &Path) -> Result<(), Error> {
        backup::save_file(&self.probe(id).await?.into_client()?, path).await.map(drop)
    }
}

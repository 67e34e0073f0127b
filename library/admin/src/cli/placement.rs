//! The files in a backup of all groups that describe their members, and the deleted groups.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{self, Path};
use std::{fs, io};

use littleraft::disk::{Disk, RealDisk};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::Error;
use crate::protocol::GroupReport;

/// The voters of each group. It is written last.
const VOTERS: &str = "groups.json";
/// The other fields of a [`Placement`], which a backup from before 0.5.0 lacks.
const DETAILS: &str = "details.json";

/// Host ids by group.
type Hosts = BTreeMap<u64, Vec<u64>>;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Placement {
    #[serde(skip)]
    pub voters: Hosts,
    learners: Hosts,
    witnesses: Hosts,
    pub deleted: BTreeSet<u64>,
}

/// The members of a restored cluster.
#[derive(Clone, Default)]
pub(super) struct Members {
    /// The id and the address of each.
    pub all: Vec<(u64, String)>,
    pub learners: Vec<u64>,
    pub witnesses: Vec<u64>,
}

impl Placement {
    pub(super) fn add(&mut self, report: &GroupReport) {
        self.voters.insert(report.id, report.hosts.clone());
        for (all, own) in
            [(&mut self.learners, &report.learners), (&mut self.witnesses, &report.witnesses)]
        {
            all.extend((!own.is_empty()).then(|| (report.id, own.clone())));
        }
    }

    pub(super) fn hosts(&self) -> BTreeSet<u64> {
        let all = [&self.voters, &self.learners, &self.witnesses].into_iter();
        all.flat_map(Hosts::values).flatten().copied().collect()
    }

    pub(super) fn save(&self, dir: &Path) -> io::Result<()> {
        let dir = path::absolute(dir)?;
        RealDisk.replace_file(&dir.join(DETAILS), &serde_json::to_vec(self)?)?;
        RealDisk.replace_file(&dir.join(VOTERS), &serde_json::to_vec(&self.voters)?)
    }

    pub(super) fn load(dir: &Path) -> Result<Self, Error> {
        let details = dir.join(DETAILS);
        let details = if details.try_exists()? { read(&details)? } else { Self::default() };
        Ok(Self { voters: read(&dir.join(VOTERS))?, ..details })
    }

    /// Returns the former members of a group that are `listed`. If a voter is not, all listed hosts
    /// are voters instead, except for those that run witnesses.
    pub(super) fn members(&self, group: u64, listed: &[(u64, String)]) -> Members {
        let [voters, learners, witnesses] = [&self.voters, &self.learners, &self.witnesses]
            .map(|hosts| hosts.get(&group).cloned().unwrap_or_default());
        let has_voters = !voters.is_empty()
            && voters.iter().all(|voter| listed.iter().any(|(id, _)| id == voter));
        let is_member = |id: &u64| match has_voters {
            _ if witnesses.contains(id) => true,
            true => voters.contains(id) || learners.contains(id),
            false => !self.witnesses.values().flatten().any(|witness| witness == id),
        };
        let all = listed.iter().filter(|(id, _)| is_member(id)).cloned().collect();
        Members { all, learners: if has_voters { learners } else { Vec::new() }, witnesses }
    }
}

impl Members {
    pub(super) fn voters(all: Vec<(u64, String)>) -> Self {
        Self { all, ..Self::default() }
    }

    /// Returns the members that have a state.
    pub(super) fn full(&self) -> impl Iterator<Item = u64> {
        self.all.iter().map(|(id, _)| *id).filter(|id| !self.witnesses.contains(id))
    }

    /// Returns the member that bootstraps the cluster.
    pub(super) fn founder(&self) -> Option<u64> {
        self.full().filter(|id| !self.learners.contains(id)).min()
    }
}

fn read<T: DeserializeOwned>(path: &Path) -> Result<T, Error> {
    let value = fs::read(path).and_then(|text| Ok(serde_json::from_slice(&text)?));
    value.map_err(|source| Error::Backup { path: path.into(), source })
}

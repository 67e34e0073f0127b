//! The shared state of the routes of a host.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use littleraft::error::StopReason;
use littleraft::raw::RawStateMachine;
use littleraft::status::Status;
use littleraft_groups::{Error, Groups};
use parking_lot::Mutex;

use crate::endpoint::target::Target;

pub(super) const STARTING: &str = "the host is starting";

pub(super) struct Host<M: RawStateMachine> {
    pub groups: Groups<M>,
    /// The last listing. Requests use it, so that they never wait for the disk.
    pub listing: Mutex<Arc<Listing>>,
    /// The reason why the host has not become ready yet, or `None` once it has.
    pub starting: Mutex<Option<String>>,
}

/// The groups that a host should run.
#[derive(Default)]
pub(super) struct Listing {
    /// Includes the missing groups.
    pub all: BTreeSet<u64>,
    pub missing: BTreeSet<u64>,
}

impl Listing {
    /// Blocks on the disk.
    pub fn read<M: RawStateMachine>(groups: &Groups<M>) -> Result<Self, Error> {
        // In the other order, a group that is being opened could be in neither list.
        let missing = BTreeSet::from_iter(groups.missing()?);
        let all = groups.list()?.into_iter().chain(missing.iter().copied()).collect();
        Ok(Self { all, missing })
    }
}

/// The state of a listed group.
pub(super) enum GroupState {
    NotOpen,
    /// The application has stopped it, or it is leaving this host.
    Stopped,
    /// It has failed, or has failed to start.
    Failed,
    Running(Box<Status>),
}

impl<M: RawStateMachine> Host<M> {
    pub fn new(groups: Groups<M>) -> Arc<Self> {
        let starting = Mutex::new(Some(STARTING.into()));
        Arc::new(Self { groups, listing: Mutex::default(), starting })
    }

    pub fn listing(&self) -> Arc<Listing> {
        self.listing.lock().clone()
    }

    pub fn state(&self, group: u64) -> GroupState {
        match self.groups.get(group).map(|replica| replica.status()) {
            Ok(status) if status.stopped.is_none() => GroupState::Running(status.into()),
            Err(Error::NotOpen(_)) => GroupState::NotOpen,
            Err(_) | Ok(Status { stopped: Some(StopReason::Failed(_)), .. }) => GroupState::Failed,
            Ok(_) => GroupState::Stopped,
        }
    }

    pub fn admin_ports(&self) -> BTreeMap<u64, u16> {
        let hosts = self.groups.hosts().into_iter();
        hosts.filter_map(|host| Some((host.id, host.admin_port?))).collect()
    }

    pub fn target(&self, group: u64, admin_ports: BTreeMap<u64, u16>) -> Target<M> {
        let groups = self.groups.clone();
        Target { lookup: Box::new(move || groups.get(group).ok()), is_group: true, admin_ports }
    }
}

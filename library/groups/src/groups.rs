//! The public handle to the groups of a host.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use std::{io, path};

use littleraft::disk::{Disk, RealDisk};
use littleraft::error::{StartError, StopReason, TransferError};
use littleraft::internal::TaskKind;
use littleraft::internal::is_tcp_address;
use littleraft::membership::{Member, Role};
use littleraft::raw::RawStateMachine;
use littleraft::status::{Event, Status};
use littleraft::{Builder, Pending, Replica};

use crate::creations::Creations;
use crate::delete::delete;
use crate::directory::Directory;
use crate::error::Error;
use crate::journal::{HostJournal, TRIM_BYTES};
use crate::manager::manage;
use crate::misplaced::check_no_other_data;
use crate::node::Node;
use crate::options::Options;
use crate::platform::Platform;
use crate::replicas::Replicas;
use crate::reserve::{RESERVE_BYTES, Reserve};
use crate::runtime::{Runtime, request_blocking};
use crate::transport::{Endpoint, Network, Report, tcp};
use crate::upgrade::finish_upgrade;
use crate::versions::Versions;

/// The groups of this host, each of which has an id and runs the state machine `M`.
///
/// Clones refer to the same host, which stops when the last one is dropped. The methods that create,
/// open, list or remove groups block on the disk, and several threads may call them at once.
///
/// A group differs from a single replica in these ways:
///
/// | Topic | In a group |
/// |---|---|
/// | Timeouts | The heartbeat interval is 1 s, and the election timeout is 3 s. Hosts watch each other, so they detect a failed or paused host in under a second, whatever these timeouts are. |
/// | Status | Fields that are documented as updated once per second can be 10 s old. |
/// | Leaders | They are spread evenly, and leave a host that has a slow disk or network, or that other members cannot reach. Set a priority to keep a leader in place. |
/// | Resources | Groups share threads, memory and snapshot transfers, as `Options` describes. Observers must therefore not block, but `apply` may. A new group needs about 420 KiB of disk space, and 16 file descriptors. |
pub struct Groups<M: RawStateMachine> {
    handle: Arc<Handle<M>>,
}

littleraft_core::impl_debug!(Groups<M: RawStateMachine>);

/// Stops the host when it is dropped.
struct Handle<M: RawStateMachine>(Arc<Replicas<M>>);

/// A host, as this host last saw it. See [`Groups::hosts`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HostStatus {
    /// The id of the host.
    pub id: u64,
    /// The address at which this host reaches it.
    pub address: String,
    /// Whether it responds. If not, the following fields may be outdated.
    pub is_up: bool,
    /// The number of groups that it leads.
    pub leaders: u64,
    /// Whether it is [draining](Groups::drain) or stopping.
    pub is_draining: bool,
    /// The port that it has [announced](Groups::set_admin_port).
    pub admin_port: Option<u16>,
}

impl<M: RawStateMachine> Groups<M> {
    /// Starts the threads of a host, and listens on its port.
    ///
    /// In the background, the host then opens the groups on its disk and those that list it, starts
    /// failed ones again, and deletes its copy of those that have left.
    ///
    /// `start` is called with the id and the builder of each group that is created or opened, and
    /// must start its replica. It may change any setting, except for the members, the address, the
    /// data directory and the transport. Observers and status conditions share a thread with other
    /// groups, so they must not block.
    ///
    /// Each group keeps several files open, so this raises the process's soft limit of open files to
    /// the hard limit.
    ///
    /// # Errors
    /// Returns an error if the options are invalid, if the directory or the port is unavailable, if
    /// the directory has the data of another host or program, or if its volume is no longer
    /// mounted.
    pub fn start(
        options: Options,
        start: impl Fn(u64, Builder<M>) -> Result<Replica<M>, StartError> + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        Self::start_with_disk(options, None, start)
    }

    /// Like [`start`](Self::start), with a custom disk for the journal and all groups.
    ///
    /// # Errors
    /// See [`start`](Self::start).
    #[doc(hidden)]
    pub fn start_with_disk(
        mut options: Options,
        disk: Option<Arc<dyn Disk>>,
        start: impl Fn(u64, Builder<M>) -> Result<Replica<M>, StartError> + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        options.check()?;
        // The working directory may change.
        options.dir = path::absolute(&options.dir)
            .map_err(|error| Error::file("resolve", &options.dir, error))?;
        if disk.is_none() {
            check_no_other_data(&options.dir)?;
        }
        let max_descriptors = rlimit::increase_nofile_limit(u64::MAX)
            .map_err(|error| Error::io("cannot raise the limit of open files", error))?;
        let runtime = Runtime::start(options.threads)
            .map_err(|error| Error::io("cannot spawn a thread", error))?;
        let listen = |endpoint| tcp::listen(&options, endpoint);
        let platform = Platform {
            host: runtime.host(),
            request_blocking: Arc::new(request_blocking),
            disk,
            max_descriptors,
            trim_bytes: TRIM_BYTES,
            reserve_bytes: RESERVE_BYTES,
        };
        Self::start_on(&options, platform, listen, start)
    }

    /// Like [`start`](Self::start), on a simulated host.
    ///
    /// # Errors
    /// Returns an error if the disk or the network fails.
    #[doc(hidden)]
    pub fn start_on(
        options: &Options,
        platform: Platform,
        listen: impl FnOnce(Arc<Endpoint>) -> io::Result<Box<dyn Network>>,
        start: impl Fn(u64, Builder<M>) -> Result<Replica<M>, StartError> + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        let host = platform.host.clone();
        let disk = platform.disk.clone().unwrap_or_else(|| Arc::new(RealDisk));
        let (directory, lock) = Directory::open(disk.clone(), &options.dir)?;
        directory.check_owner(options.id)?;
        let creations = Creations::load(directory.clone())?;
        let endpoint = Endpoint::new(options.id, host.clone());
        let network = listen(endpoint.clone());
        endpoint.connect(network.map_err(|error| Error::io("cannot start the transport", error))?);
        let present = directory.groups()?;
        let journal = HostJournal::start(
            host.clone(),
            directory.clone(),
            Directory::data_dirs,
            platform.trim_bytes,
        );
        let reserve =
            Reserve::new(host.clone(), disk, directory.reserve_dir(), platform.reserve_bytes);
        let node =
            Node::start(host.clone(), endpoint, journal, reserve, Versions::new(&present), lock)?;
        let replicas =
            Replicas::new(options, node, directory, creations, platform, Box::new(start));
        let handle = Handle(Arc::new(replicas));
        host.spawn_worker(TaskKind::Lifecycle, Box::pin(manage(handle.0.clone(), present)))
            .map_err(|error| Error::io("cannot spawn a thread", error))?;
        Ok(Self { handle: Arc::new(handle) })
    }

    /// Creates a group with these initial members, each of which is the id and the address of a
    /// host. Call it on any one of them, and the others follow.
    ///
    /// The group starts once all of them are up, for which [`Replica::started`] and all requests
    /// wait. This method does not, and this host continues the creation even after a restart.
    ///
    /// It is safe to repeat the call, which returns the existing replica, as long as one of the
    /// listed hosts has or has had the group on its current disk. Otherwise, it creates a second
    /// group with the same id.
    ///
    /// # Errors
    /// Returns the errors of [`open`](Self::open), and [`Error::Removed`] or [`Error::Deleted`] if
    /// the group has left this host.
    pub fn create(
        &self,
        group: u64,
        members: impl IntoIterator<Item = (u64, impl ToString)>,
    ) -> Result<Replica<M>, Error> {
        let members = members.into_iter().map(|(id, address)| (id, address.to_string()));
        let members: Vec<_> = members.collect();
        if self.node().endpoint.is_tcp() {
            check_addresses(&members).map_err(|source| Error::Start { group, source })?;
        }
        self.replicas().create(group, members)
    }

    /// Returns this host's replica of a group if it can serve requests, or `None` if another host
    /// must. Call it for each request, because the host replaces a replica that has failed.
    pub fn route(&self, group: u64) -> Option<Replica<M>> {
        self.get(group).ok().filter(|replica| can_serve(&replica.status()))
    }

    /// Deletes a group and its data on all hosts. Call it on any host that has the group. A host
    /// that is down deletes its copy when it returns, and the id cannot be used again. A
    /// `state_dir` that you have chosen is not deleted.
    ///
    /// # Errors
    /// Returns [`Error::Delete`] if the group has no quorum or has not started, [`Error::DiskFull`]
    /// if the reserves of full disks are not enough, and the errors of [`get`](Self::get). It is
    /// safe to retry.
    pub fn delete(&self, group: u64) -> Pending<(), Error> {
        self.node().spawn_request(delete(self.replicas().clone(), group))
    }

    /// Returns the replica of a group, and starts it unless it is running. The host does that by
    /// itself, except for a replica that you have stopped or [removed](Self::remove). A group that
    /// has never had this host waits until it [adds](Replica::change_members) it.
    ///
    /// # Errors
    /// Returns an error if the replica is still stopping, if it refuses to start, or if the process
    /// may not open enough files. The other groups are not affected.
    pub fn open(&self, group: u64) -> Result<Replica<M>, Error> {
        self.replicas().open(group)
    }

    /// Returns the replica of a group in any state, for example to read its status.
    ///
    /// # Errors
    /// Returns [`Error::NotOpen`], or the error with which the replica has refused to start.
    pub fn get(&self, group: u64) -> Result<Replica<M>, Error> {
        self.node().get(group)
    }

    /// Returns the groups that have a directory on this host, open or not, in ascending order.
    ///
    /// # Errors
    /// Returns an error if the directory cannot be read.
    pub fn list(&self) -> Result<Vec<u64>, Error> {
        self.replicas().directory.groups()
    }

    /// Returns the groups that have a leader and list this host, but have no directory on it. The
    /// host opens them at once, unless that fails or you have [removed](Self::remove) them.
    ///
    /// # Errors
    /// Returns an error if the directory cannot be read.
    pub fn missing(&self) -> Result<Vec<u64>, Error> {
        let mut groups = self.node().endpoint.absent_groups();
        if !groups.is_empty() {
            let present = self.list()?;
            groups.retain(|group| present.binary_search(group).is_err());
        }
        Ok(groups)
    }

    /// Deletes only this host's copy of a group, for example of one that has no quorum and so cannot
    /// be [deleted](Self::delete). Wait for [`Replica::stop`] first.
    ///
    /// The deletion is atomic, even across a crash. The host takes a new copy only if you
    /// [`open`](Self::open) the group, or add the host to it again.
    ///
    /// # Errors
    /// Returns an error if the group is running or was never on this host, or if the disk fails.
    pub fn remove(&self, group: u64) -> Result<(), Error> {
        self.replicas().remove(group)
    }

    /// Returns the groups that this host has recorded as deleted, each with its cluster if that is
    /// known. A restore may have brought one back since.
    ///
    /// # Errors
    /// Returns an error if the directory cannot be read.
    #[doc(hidden)]
    pub fn deleted(&self) -> Result<Vec<(u64, Option<u64>)>, Error> {
        self.replicas().directory.deleted()
    }

    /// Returns whether a group has recently shown a leader, even if it does not run on this host.
    #[doc(hidden)]
    pub fn has_leader(&self, group: u64) -> bool {
        self.node().leaders.has_leader(group) || self.node().endpoint.is_absent(group)
    }

    /// Returns the time since the start or the last failed attempt to reach this host, or `None`
    /// once a group that does not run here has reached it.
    #[doc(hidden)]
    pub fn silence(&self) -> Option<Duration> {
        self.node().endpoint.silence()
    }

    /// Returns this host, followed by the others with which it shares a group.
    pub fn hosts(&self) -> Vec<HostStatus> {
        let Replicas { node, options, .. } = &**self.replicas();
        let status = |id, address, is_up, report: Report| HostStatus {
            id,
            address,
            is_up,
            leaders: report.leaders,
            is_draining: report.is_draining,
            admin_port: report.admin_port,
        };
        let own = status(options.id, options.address.clone(), true, node.report());
        let others = node.endpoint.peers().into_values().filter(|peer| peer.id != options.id);
        let others = others.map(|peer| status(peer.id, peer.address, peer.is_up, peer.report));
        [own].into_iter().chain(others).collect()
    }

    /// Moves all leaders to other hosts, for example before a restart. The groups keep running as
    /// followers, and the host gives up any new leadership until it restarts or
    /// [resumes](Self::resume). A group in which it has the highest priority returns to it for a
    /// moment about every 30 seconds.
    ///
    /// # Errors
    /// Returns [`TransferError::TimedOut`] if the host still leads a group after 25 seconds, not
    /// counting groups without another voter. The host keeps trying.
    pub fn drain(&self) -> Pending<(), TransferError> {
        let node = self.node().clone();
        node.is_draining.store(true, Ordering::Relaxed);
        self.node().spawn_request(async move { node.until_drained().await })
    }

    /// Ends a [drain](Self::drain), so that this host receives its share of the leaders again.
    pub fn resume(&self) {
        self.node().is_draining.store(false, Ordering::Relaxed);
    }

    /// [Finishes the upgrade](Replica::finish_upgrade) of every group on this host. Call it once
    /// all hosts run the new binary, and on each host unless this one has all groups.
    ///
    /// Until then, a new group takes the lowest version of the groups on its hosts. One that is
    /// created or moved during the call may follow a few seconds after it.
    ///
    /// # Errors
    /// Returns [`Error::NotUpgraded`] without any effect if another host has an older binary or
    /// does not respond. Otherwise, returns the error of the first group that has failed or is not
    /// open, and upgrades the others nevertheless. It is safe to retry.
    pub fn finish_upgrade(&self) -> Pending<(), Error> {
        self.node().spawn_request(finish_upgrade(self.replicas().clone()))
    }

    /// Calls `listener` for each event of each group, like [`Builder::observer`]. It must neither
    /// block nor call this method.
    pub fn observe(&self, listener: impl Fn(u64, &Event) + Send + Sync + 'static) {
        self.replicas().listeners.write().push(Box::new(listener));
    }

    /// Announces the port of this host's admin endpoint to the other [hosts](Self::hosts).
    pub fn set_admin_port(&self, port: u16) {
        *self.node().admin_port.lock() = Some(port);
    }

    /// Stops all groups, each of which first transfers its leadership. The result is ready once the
    /// port and all files have been released.
    ///
    /// # Errors
    /// Returns the reason if a group has failed, and has not been started again.
    pub fn stop(&self) -> Pending<(), StopReason> {
        self.node().request_stop();
        self.stopped()
    }

    /// Waits until the host has stopped, without requesting that.
    ///
    /// # Errors
    /// See [`stop`](Self::stop).
    pub fn stopped(&self) -> Pending<(), StopReason> {
        self.node().stopped.wait()
    }

    fn replicas(&self) -> &Arc<Replicas<M>> {
        &self.handle.0
    }

    fn node(&self) -> &Arc<Node<M>> {
        &self.handle.0.node
    }
}

fn can_serve(status: &Status) -> bool {
    let is_read_replica =
        |own: &Member| own.role == Role::Learner && own.next_role == Some(own.role);
    let has_role =
        status.is_voter || status.membership.member(status.id).is_some_and(is_read_replica);
    // Requests wait for an election, but not for a replica that is cut off.
    let is_connected = status.leader.is_some()
        || status.since_last_contact.is_some_and(|time| time < 2 * status.election_timeout);
    let is_repairing = status.repair.as_ref().is_some_and(|repair| repair.finished_at.is_none());
    let is_working = status.stopped.is_none() && status.apply_error.is_none() && !is_repairing;
    has_role && is_connected && is_working && !status.is_witness()
}

impl<M: RawStateMachine> Clone for Groups<M> {
    fn clone(&self) -> Self {
        Self { handle: self.handle.clone() }
    }
}

impl<M: RawStateMachine> Drop for Handle<M> {
    fn drop(&mut self) {
        self.0.node.request_stop();
    }
}

/// The builder also rejects these addresses, but the host would then record a failed group.
fn check_addresses(members: &[(u64, String)]) -> Result<(), StartError> {
    match members.iter().find(|(_, address)| !is_tcp_address(address)) {
        Some((id, address)) => Err(StartError::Config(format!(
            "member {id} has an invalid address {address:?}; use the host:port of its host"
        ))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use littleraft::membership::Witness;
    use littleraft_test_support::free_address;

    use super::*;

    #[test]
    fn group_is_rejected_if_the_descriptors_would_not_suffice() {
        let dir = tempfile::tempdir().unwrap();
        let options = Options::new(1, free_address(), dir.path());
        let runtime = Runtime::start(1).unwrap();
        let listen = |endpoint| tcp::listen(&options, endpoint);
        let start = |_, builder: Builder<Witness>| builder.start_witness();
        let platform = Platform {
            request_blocking: Arc::new(request_blocking),
            host: runtime.host(),
            disk: None,
            max_descriptors: 280,
            trim_bytes: TRIM_BYTES,
            reserve_bytes: RESERVE_BYTES,
        };
        let groups = Groups::start_on(&options, platform, listen, start).unwrap();
        groups.open(1).unwrap();
        let error = groups.open(2).unwrap_err().to_string();
        assert_eq!(
            error,
            "the process may open 280 files, but its groups need 288; raise `ulimit -Hn`"
        );
        assert_eq!(groups.list().unwrap(), [1]);
        groups.stop().wait().unwrap();
    }
}

//! The public handle to the groups of a host.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::{io, path};

use littleraft::disk::{Disk, RealDisk};
use littleraft::error::{StartError, StopReason, TransferError};
use littleraft::internal::{GroupSettings, Host, Latch, SharedLimits};
use littleraft::raw::RawStateMachine;
use littleraft::status::Event;
use littleraft::{Builder, Pending, Replica};
use parking_lot::RwLock;

use crate::directory::Directory;
use crate::error::Error;
use crate::limits;
use crate::node::Node;
use crate::options::Options;
use crate::runtime::Runtime;
use crate::transport::{Endpoint, Link, Network, Report, tcp};
use crate::upgrade::finish_upgrade;

type Start<M> = Box<dyn Fn(u64, Builder<M>) -> Result<Replica<M>, StartError> + Send + Sync>;
type Listeners = Arc<RwLock<Vec<Box<dyn Fn(u64, &Event) + Send + Sync>>>>;

/// The groups of this host, each of which has an id and runs the state machine `M`.
///
/// Clones refer to the same host, which stops when the last one is dropped. The methods that create,
/// open, list or remove groups block on the disk, and several threads may call them at once.
pub struct Groups<M: RawStateMachine> {
    handle: Arc<Handle<M>>,
}

littleraft_core::impl_debug!(Groups<M: RawStateMachine>);

struct Handle<M: RawStateMachine> {
    options: Options,
    node: Arc<Node<M>>,
    directory: Directory,
    limits: Arc<SharedLimits>,
    /// The number of files that the process may open.
    max_descriptors: u64,
    start: Start<M>,
    listeners: Listeners,
}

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
    /// Starts the threads of a host, and listens on its port. No group is opened yet.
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
    /// Returns an error if the options are invalid, or if the directory or the port is unavailable.
    pub fn start(
        mut options: Options,
        start: impl Fn(u64, Builder<M>) -> Result<Replica<M>, StartError> + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        options.check()?;
        // The working directory may change.
        options.dir = path::absolute(&options.dir)
            .map_err(|error| Error::file("resolve", &options.dir, error))?;
        let max_descriptors = rlimit::increase_nofile_limit(u64::MAX)
            .map_err(|error| Error::io("cannot raise the limit of open files", error))?;
        let runtime = Runtime::start(options.threads)
            .map_err(|error| Error::io("cannot spawn a thread", error))?;
        let listen = |endpoint| tcp::listen(&options, endpoint);
        Self::start_on(&options, runtime.host(), Arc::new(RealDisk), listen, max_descriptors, start)
    }

    /// Like [`start`](Self::start), on a simulated host.
    ///
    /// # Errors
    /// Returns an error if the disk or the network fails.
    #[doc(hidden)]
    pub fn start_on(
        options: &Options,
        host: Arc<dyn Host>,
        disk: Arc<dyn Disk>,
        listen: impl FnOnce(Arc<Endpoint>) -> io::Result<Box<dyn Network>>,
        max_descriptors: u64,
        start: impl Fn(u64, Builder<M>) -> Result<Replica<M>, StartError> + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        let (directory, lock) = Directory::open(disk, &options.dir)?;
        let endpoint = Endpoint::new(options.id, host.clone());
        let network = listen(endpoint.clone());
        endpoint.connect(network.map_err(|error| Error::io("cannot start the transport", error))?);
        let handle = Handle {
            options: options.clone(),
            node: Node::start(host, endpoint, lock)?,
            directory,
            limits: limits::shared_limits(options),
            max_descriptors,
            start: Box::new(start),
            listeners: Listeners::default(),
        };
        Ok(Self { handle: Arc::new(handle) })
    }

    /// Starts a group with these initial members, each of which is the id and the address of a host.
    ///
    /// As with [`Builder::members`], the group is bootstrapped once all of them have made the same
    /// call, and a group that already exists resumes. This method never waits for another host.
    ///
    /// # Errors
    /// Returns the errors of [`open`](Self::open), and [`Error::Removed`] if the group has been
    /// removed from this host.
    pub fn create(
        &self,
        group: u64,
        members: impl IntoIterator<Item = (u64, impl ToString)>,
    ) -> Result<Replica<M>, Error> {
        let Handle { directory, options, .. } = &*self.handle;
        let link = self.reserve(group)?;
        let builder = Replica::builder(options.id);
        if !directory.was_removed(group)? {
            self.launch(group, link, builder.members(members).address(&options.address))
        } else if directory.contains(group)? {
            self.launch(group, link, builder.idle(&options.address))
        } else {
            Err(Error::Removed(group))
        }
    }

    /// Starts a group that [exists on this host](Self::list), or that [lists it](Self::missing) as
    /// a member. Any other group waits until it [adds](Replica::change_members) this host.
    ///
    /// # Errors
    /// Returns an error if the group is running, if its replica refuses to start, or if the process
    /// may not open enough files. The other groups are not affected.
    pub fn open(&self, group: u64) -> Result<Replica<M>, Error> {
        let Options { id, address, .. } = &self.handle.options;
        self.launch(group, self.reserve(group)?, Replica::builder(*id).idle(address))
    }

    /// Returns the replica of a group. It may have stopped, in which case its status shows why.
    ///
    /// # Errors
    /// Returns [`Error::NotOpen`], or the error with which the replica has refused to start.
    pub fn get(&self, group: u64) -> Result<Replica<M>, Error> {
        self.handle.node.get(group)
    }

    /// Returns the groups that have a directory on this host, open or not, in ascending order.
    ///
    /// # Errors
    /// Returns an error if the directory cannot be read.
    pub fn list(&self) -> Result<Vec<u64>, Error> {
        self.handle.directory.groups()
    }

    /// Returns the groups that list this host as a member but have no directory on it, because the
    /// host has just been added to them, or has lost its disk. [Open](Self::open) them, so that they
    /// copy their data from the other members.
    ///
    /// A group appears within about two seconds, provided that it has a leader.
    ///
    /// # Errors
    /// Returns an error if the directory cannot be read.
    pub fn missing(&self) -> Result<Vec<u64>, Error> {
        let mut groups = self.handle.node.endpoint.unknown_groups();
        if !groups.is_empty() {
            let present = self.list()?;
            groups.retain(|group| present.binary_search(group).is_err());
        }
        Ok(groups)
    }

    /// Deletes this host's copy of a group, whose files must be closed. Wait for
    /// [`Replica::stop`] first, even if the replica has stopped because it was removed.
    ///
    /// The deletion is atomic, even across a crash. Afterward, this host can only
    /// [`open`](Self::open) the group, so that it never bootstraps a second group with the same id.
    ///
    /// # Errors
    /// Returns an error if the group is running or does not exist, or if the disk fails.
    pub fn remove(&self, group: u64) -> Result<(), Error> {
        let Handle { node, directory, .. } = &*self.handle;
        let _reservation = self.reserve(group)?;
        if !directory.contains(group)? {
            return Err(Error::NotFound(group));
        }
        directory.remove(group)?;
        node.forget(group);
        Ok(())
    }

    /// Returns this host, followed by the others with which it shares a group.
    pub fn hosts(&self) -> Vec<HostStatus> {
        let Handle { node, options, .. } = &*self.handle;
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
        let node = self.handle.node.clone();
        node.is_draining.store(true, Ordering::Relaxed);
        let outcome = Latch::new();
        let pending = outcome.wait();
        // If the host has stopped, dropping the task fails the request.
        drop(self.handle.node.spawn(async move { outcome.set(node.until_drained().await) }));
        pending
    }

    /// Ends a [drain](Self::drain), so that this host receives its share of the leaders again.
    pub fn resume(&self) {
        self.handle.node.is_draining.store(false, Ordering::Relaxed);
    }

    /// [Finishes the upgrade](Replica::finish_upgrade) of every group that exists on this host. Call
    /// it once all hosts run the new binary, and on each host unless this one has all groups. It
    /// blocks on the disk to list the groups.
    ///
    /// # Errors
    /// Returns [`Error::NotUpgraded`] without any effect if another host has an older binary or
    /// does not respond. Otherwise, returns the error of the first group that has failed or is not
    /// open, and upgrades the others nevertheless. It is safe to retry.
    pub fn finish_upgrade(&self) -> Pending<(), Error> {
        let node = self.handle.node.clone();
        let groups = self.list();
        let outcome = Latch::new();
        let pending = outcome.wait();
        let task = async move { finish_upgrade(&node, groups?).await };
        // If the host has stopped, dropping the task fails the request.
        drop(self.handle.node.spawn(async move { outcome.set(task.await) }));
        pending
    }

    /// Calls `listener` for each event of each group, like [`Builder::observer`]. It must neither
    /// block nor call this method.
    pub fn observe(&self, listener: impl Fn(u64, &Event) + Send + Sync + 'static) {
        self.handle.listeners.write().push(Box::new(listener));
    }

    /// Announces the port of this host's admin endpoint to the other [hosts](Self::hosts).
    pub fn set_admin_port(&self, port: u16) {
        *self.handle.node.admin_port.lock() = Some(port);
    }

    /// Stops all groups, each of which first transfers its leadership. The result is ready once the
    /// port and all files have been released.
    ///
    /// # Errors
    /// Returns the reason if a group has failed, now or earlier.
    pub fn stop(&self) -> Pending<(), StopReason> {
        self.handle.node.request_stop();
        self.stopped()
    }

    /// Waits until the host has stopped, without requesting that.
    ///
    /// # Errors
    /// See [`stop`](Self::stop).
    pub fn stopped(&self) -> Pending<(), StopReason> {
        self.handle.node.stopped.wait()
    }

    /// Returns the group's link, which keeps any other thread from opening or removing the group.
    fn reserve(&self, group: u64) -> Result<Link, Error> {
        let link = self.handle.node.endpoint.link(group)?;
        // In this order, a concurrent stop either waits for the link or is noticed here.
        self.handle.node.check_running()?;
        Ok(link)
    }

    fn launch(&self, group: u64, link: Link, builder: Builder<M>) -> Result<Replica<M>, Error> {
        let handle = &*self.handle;
        let _span = tracing::error_span!(parent: None, "group", group).entered();
        let settings = GroupSettings {
            host: handle.node.host.clone(),
            limits: handle.limits.clone(),
            tuning: limits::tuning(),
            data_dir: handle.directory.data_dir(group),
        };
        let leaders = handle.node.leaders.clone();
        let listeners = handle.listeners.clone();
        // The link stays reserved until the outcome is recorded, even if the replica fails earlier.
        let builder = builder.group(settings).cluster(link.clone()).timing(limits::TIMING);
        let builder = builder.observer(move |event| {
            leaders.observe(group, event);
            listeners.read().iter().for_each(|listener| listener(group, event));
        });
        let started =
            limits::check_descriptors(handle.max_descriptors, handle.node.endpoint.link_count())
                .and_then(|()| {
                    (handle.start)(group, builder).map_err(|source| Error::Start { group, source })
                });
        handle.node.insert(group, &started)?;
        started
    }
}

impl<M: RawStateMachine> Clone for Groups<M> {
    fn clone(&self) -> Self {
        Self { handle: self.handle.clone() }
    }
}

impl<M: RawStateMachine> Drop for Handle<M> {
    fn drop(&mut self) {
        self.node.request_stop();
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
        let groups =
            Groups::start_on(&options, runtime.host(), Arc::new(RealDisk), listen, 280, start)
                .unwrap();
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

//! Opens and discards the replicas of a host, for the application and for the [manager].
//!
//! A method that changes a group holds that group's lock, and blocks on the disk. It first reserves
//! the group's [`Link`] to the transport, which proves that no earlier replica has its files open.
//! A group that has left this host has a [`Departure`].
//!
//! [manager]: crate::manager

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::FutureExt;
use littleraft::error::{StartError, StopReason};
use littleraft::internal::{GroupSettings, Tuning};
use littleraft::raw::RawStateMachine;
use littleraft::status::{Event, Status};
use littleraft::{Builder, Replica};
use parking_lot::{Mutex, RwLock};

use crate::creations::Creations;
use crate::departure::{Departure, End, Notice};
use crate::directory::{Directory, Members};
use crate::error::Error;
use crate::limits::{self, Limits};
use crate::locks::Locks;
use crate::node::Node;
use crate::options::Options;
use crate::platform::Platform;
use crate::reserve::Purpose;
use crate::transport::{Contact, Link};

pub(crate) type Start<M> =
    Box<dyn Fn(u64, Builder<M>) -> Result<Replica<M>, StartError> + Send + Sync>;
type Listeners = Arc<RwLock<Vec<Box<dyn Fn(u64, &Event) + Send + Sync>>>>;

pub(crate) struct Replicas<M: RawStateMachine> {
    pub(crate) options: Options,
    pub(crate) node: Arc<Node<M>>,
    pub(crate) directory: Directory,
    pub(crate) creations: Creations,
    pub(crate) listeners: Listeners,
    /// Passes the events of all groups to the leaders and to those listeners.
    observer: Arc<dyn Fn(u64, &Event) + Send + Sync>,
    limits: Limits,
    platform: Platform,
    start: Start<M>,
    locks: Locks,
    /// The groups that the application has opened so that they can add this host.
    awaited: Mutex<BTreeSet<u64>>,
}

impl<M: RawStateMachine> Replicas<M> {
    pub(crate) fn new(
        options: &Options,
        node: Arc<Node<M>>,
        directory: Directory,
        creations: Creations,
        platform: Platform,
        start: Start<M>,
    ) -> Self {
        let listeners = Listeners::default();
        let (leaders, observed) = (node.leaders.clone(), listeners.clone());
        let observer = Arc::new(move |group, event: &Event| {
            leaders.observe(group, event);
            observed.read().iter().for_each(|listener| listener(group, event));
        });
        Self {
            options: options.clone(),
            limits: Limits::new(options, node.host.clone()),
            node,
            directory,
            creations,
            listeners,
            observer,
            platform,
            start,
            locks: Locks::default(),
            awaited: Mutex::default(),
        }
    }
}

/// The methods for the application.
impl<M: RawStateMachine> Replicas<M> {
    pub(crate) fn create(&self, group: u64, members: Members) -> Result<Replica<M>, Error> {
        let _lock = self.locks.lock(group);
        let departure = self.directory.departure(group)?;
        if let Some(replica) = self.node.running(group) {
            if departure.is_none() {
                if let Some(Err(source)) = replica.initialize(members.clone()).now_or_never() {
                    return Err(Error::Start { group, source });
                }
                self.record_creation(group, &members)?;
            }
            return Ok(replica);
        }
        let link = self.prepare(group)?;
        // `prepare` may have recorded a departure.
        match self.directory.departure(group)? {
            None => self.launch_new(group, link, members),
            Some(_) if self.directory.contains(group)? => self.launch(group, link, None),
            Some(departure) if departure.is_deletion() => Err(Error::Deleted(group)),
            Some(_) => Err(Error::Removed(group)),
        }
    }

    pub(crate) fn open(&self, group: u64) -> Result<Replica<M>, Error> {
        let _lock = self.locks.lock(group);
        if let Some(replica) = self.node.running(group) {
            return Ok(replica);
        }
        let link = self.prepare(group)?;
        if !self.directory.contains(group)? && self.directory.departure(group)?.is_none() {
            self.awaited.lock().insert(group);
        }
        self.launch(group, link, None)
    }

    pub(crate) fn remove(&self, group: u64) -> Result<(), Error> {
        let _lock = self.locks.lock(group);
        let _link = self.reserve(group)?;
        if !self.directory.contains(group)? {
            return self.directory.departure(group)?.map(drop).ok_or(Error::NotFound(group));
        }
        self.depart(group, self.own_departure(group, None))
    }
}

/// The methods for the manager. The application may have acted since the manager has decided, so
/// each one checks its condition again.
impl<M: RawStateMachine> Replicas<M> {
    /// Returns whether the group is not open, has failed, or has refused to start. A replica that
    /// the application has stopped stays stopped.
    pub(crate) fn needs_start(&self, group: u64) -> bool {
        self.node.get(group).map_or(true, |replica| {
            matches!(replica.status().stopped, Some(StopReason::Failed(_)))
                && !replica.is_stop_requested()
        })
    }

    pub(crate) fn is_awaited(&self, group: u64) -> bool {
        self.awaited.lock().contains(&group)
    }

    /// Starts a group if it has a directory, if it is being created, or if it has sent an
    /// acceptable `invitation`.
    pub(crate) fn resume(&self, group: u64, invitation: Option<&Contact>) -> Result<(), Error> {
        let _lock = self.locks.lock(group);
        if !self.needs_start(group) {
            return Ok(());
        }
        let link = self.prepare(group)?;
        let departure = self.directory.departure(group)?;
        let is_invited =
            invitation.is_some_and(|contact| accepts_invitation(departure.as_ref(), contact));
        let is_new = departure.is_none() && self.creations.get(group).is_some();
        if is_invited || is_new || self.directory.contains(group)? {
            self.launch(group, link, None)?;
        } else {
            self.creations.end(group);
        }
        Ok(())
    }

    /// Discards a stopped replica if `departure` covers it or it is empty, or else starts it again.
    pub(crate) fn discard(&self, group: u64, departure: &Departure) -> Result<(), Error> {
        let _lock = self.locks.lock(group);
        let link = self.reserve(group)?;
        if !self.directory.contains(group)? {
            return Ok(());
        }
        let may_have_joined =
            self.directory.identity(group).is_none_or(|own| own.joined_cluster().is_some());
        if self.is_covered(group, departure) {
            let mut own = self.own_departure(group, departure.end);
            own.cluster = departure.cluster;
            own.addresses.extend_from_slice(&departure.addresses);
            self.depart(group, own)
        } else if !may_have_joined && self.is_empty(group) {
            // The group may have just admitted this directory, so its pings must still count.
            let own = Departure { directory_id: None, ..departure.clone() };
            let earlier = self.directory.departure(group)?;
            self.depart(group, if own.is_deletion() { own } else { earlier.unwrap_or(own) })
        } else {
            self.launch(group, link, None).map(drop)
        }
    }

    /// Returns whether `departure` proves that this host's data of the group is obsolete.
    pub(crate) fn is_covered(&self, group: u64, departure: &Departure) -> bool {
        // A replica whose log is lost or corrupt may still report its cluster, or its removal.
        let is_confirmed_by = |status: Status| {
            status.cluster_id.is_some_and(|cluster| departure.ends(cluster))
                || (status.stopped == Some(StopReason::Removed) && departure.end.is_none())
        };
        match self.directory.identity(group).filter(|own| own.joined_cluster().is_some()) {
            Some(own) => departure.covers(own),
            None => self.node.get(group).is_ok_and(|replica| is_confirmed_by(replica.status())),
        }
    }

    /// Returns whether the replica has no data, because it has not entered a cluster.
    pub(crate) fn is_empty(&self, group: u64) -> bool {
        self.node.get(group).is_ok_and(|replica| replica.status().has_no_data())
    }

    /// Returns the departure of this host's replica, with the addresses of its last members.
    pub(crate) fn own_departure(&self, group: u64, end: Option<End>) -> Departure {
        let status = self.node.get(group).map(|replica| replica.status());
        let cluster = status.as_ref().ok().and_then(|status| status.cluster_id);
        let members = status.iter().flat_map(|status| &status.membership.members);
        let addresses = members.map(|member| member.address.clone()).collect();
        match self.directory.identity(group) {
            Some(identity) => Departure { end, ..Departure::of(identity, addresses) },
            None => Departure { cluster, end, addresses, ..Departure::default() },
        }
    }
}

impl<M: RawStateMachine> Replicas<M> {
    /// Returns the group's link, which is available once the files of its replica are closed.
    fn reserve(&self, group: u64) -> Result<Link, Error> {
        let link = self.node.endpoint.link(group)?;
        // In this order, a concurrent stop either waits for the link or is noticed here.
        self.node.check_running()?;
        Ok(link)
    }

    /// Completes a departure that a crash has interrupted, and installs a restored directory.
    fn prepare(&self, group: u64) -> Result<Link, Error> {
        let link = self.reserve(group)?;
        if let Some(departure) = self.directory.departure(group)?
            && self.directory.identity(group).is_some_and(|own| departure.covers(own))
        {
            self.depart(group, departure)?;
        }
        if self.directory.is_restored(group)? {
            self.end_for_restore(group)?;
            self.directory.install_restored(group)?;
        }
        self.node.journal.prepare(&self.directory.data_dir(group))?;
        Ok(link)
    }

    /// Ends the cluster that a restored directory replaces, even if it has left this host. The
    /// restore of a whole host replaces none, because it would roll back all groups of its peers.
    fn end_for_restore(&self, group: u64) -> Result<(), Error> {
        let replaced = self.directory.replaced_cluster(group)?;
        if replaced.is_none() && !self.directory.contains(group)? {
            return Ok(());
        }
        let last = self.directory.departure(group)?.unwrap_or_default();
        let mut own = self.own_departure(group, None);
        own.end = Some(End::Restored);
        own.cluster = own.cluster.or(last.cluster).or(replaced);
        own.predecessors = replaced.map(|cluster| vec![cluster]);
        own.addresses.extend(last.addresses);
        self.depart(group, own)
    }

    /// Stores the departure, and removes the group's data. The end of a cluster is passed on.
    fn depart(&self, group: u64, mut departure: Departure) -> Result<(), Error> {
        departure.addresses.retain(|address| *address != self.options.address);
        departure.addresses.sort_unstable();
        departure.addresses.dedup();
        departure.inherit(&self.directory.departure(group)?.unwrap_or_default());
        // Those files are kept.
        if departure.end == Some(End::Restored) {
            self.complete_log(group);
        }
        let remove = || self.directory.remove(group, &departure);
        self.node.reserve.spend(Purpose::Departure, remove, Error::is_disk_full)?;
        self.node.journal.discard(&self.directory.data_dir(group));
        self.node.reserve.reclaim(group);
        self.node.forget(group);
        self.awaited.lock().remove(&group);
        if departure.end.is_some() {
            for address in &departure.addresses {
                self.node.endpoint.notify(address, group, &Notice::Departure(departure.clone()));
            }
        }
        Ok(())
    }

    fn record_creation(&self, group: u64, members: &Members) -> Result<(), Error> {
        match self.directory.identity(group).and_then(|own| own.joined_cluster()) {
            Some(_) => Ok(()),
            None => self.creations.begin(group, members),
        }
    }

    /// Starts a group with initial members. The host does not repeat a creation that has failed.
    fn launch_new(&self, group: u64, link: Link, members: Members) -> Result<Replica<M>, Error> {
        self.record_creation(group, &members)?;
        let started = self.launch(group, link, Some(members));
        if started.is_err() {
            self.creations.end(group);
            if !self.directory.contains(group)? {
                self.node.forget(group);
            }
            self.creations.store()?;
        }
        started
    }

    fn launch(
        &self,
        group: u64,
        link: Link,
        mut members: Option<Members>,
    ) -> Result<Replica<M>, Error> {
        let _span = tracing::error_span!(parent: None, "group", group).entered();
        if let Some(departure) = self.directory.departure(group)? {
            link.set_departure(departure);
        } else if members.is_none() {
            members = self.creations.get(group);
        }
        let Options { id, address, .. } = &self.options;
        let builder = match members {
            Some(members) => Replica::builder(*id).members(members).address(address),
            None => Replica::builder(*id).idle(address),
        };
        // The link stays reserved until the outcome is recorded, even if the replica fails earlier.
        let builder = self.configure(group, builder.cluster(link.clone()));
        let started = limits::check_descriptors(
            self.platform.max_descriptors,
            self.node.endpoint.link_count(),
        )
        .and_then(|()| {
            (self.start)(group, builder).map_err(|source| Error::Start { group, source })
        });
        self.node.insert(group, &started)?;
        if started.is_err() {
            self.complete_log(group);
        }
        started
    }

    /// Lets the offline tools read a directory that no replica will open for now.
    fn complete_log(&self, group: u64) {
        if let Err(error) = self.node.journal.release(&self.directory.data_dir(group)) {
            tracing::warn!(group, "{error}");
        }
    }

    fn configure(&self, group: u64, builder: Builder<M>) -> Builder<M> {
        let node = Arc::downgrade(&self.node);
        let request_blocking = self.platform.request_blocking.clone();
        let reserve = (self.node.reserve.clone(), group);
        let settings = GroupSettings {
            host: self.node.host.clone(),
            tuning: Tuning {
                binary_limit: Arc::new(move || node.upgrade()?.binary_limit()),
                log: self.node.journal.group_source(request_blocking, Some(reserve)),
                ..self.limits.tuning()
            },
            data_dir: self.directory.data_dir(group),
            disk: self.platform.disk.clone(),
        };
        let observer = self.observer.clone();
        builder.group(settings).timing(limits::TIMING).observer(move |event| observer(group, event))
    }
}

/// Returns whether a host with this `departure` may open an empty replica for an invitation. It
/// never takes part in a second creation, and a directory that it has discarded stays discarded.
pub(crate) fn accepts_invitation(departure: Option<&Departure>, invitation: &Contact) -> bool {
    departure.is_none_or(|departure| {
        invitation.cluster.is_some_and(|cluster| departure.ended().all(|ended| ended != cluster))
            && departure.directory_id != Some(invitation.directory_id)
    })
}

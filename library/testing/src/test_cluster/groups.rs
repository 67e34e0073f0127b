//! Hosts that run several groups.
//!
//! `Groups` runs unchanged, apart from its threads and its sockets. Its own tasks have one simulated
//! process, and each of its replicas has another, so that the replicas are checked separately.

use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::SystemTime;
use std::{fs, io};

use littleraft::Builder;
use littleraft::disk::Disk;
use littleraft::error::StartError;
use littleraft::internal::Host;
use littleraft::raw::RawStateMachine;
use littleraft::transport::MessageClass;
use littleraft_groups::internal::{Endpoint, Network, Platform};
use littleraft_groups::{Error, Groups, Options};
use send_wrapper::SendWrapper;

use super::hosts::{Hosts, address};
use super::shared::{Listener, Payload, Transport};
use super::{App, TestCluster};
use crate::internal::disk::{LOG_DIR, SimDisk};

/// The journal is trimmed early, so that short tests cover that.
const TRIM_BYTES: usize = 16 << 10;
/// The simulated disks are in memory.
const RESERVE_BYTES: usize = 512 << 10;

/// Groups. These methods require the feature `groups`, and an [`App::groups`].
impl<M: RawStateMachine> TestCluster<M> {
    /// Returns the same cluster, for the replicas of a group. Without it, methods such as
    /// [`replica`](Self::replica), [`leader`](Self::leader) and
    /// [`assert_agreement`](Self::assert_agreement) refer to group 0. Faults always affect all groups
    /// of a host.
    pub fn group(&self, group: u64) -> Self {
        Self { group, ..self.clone() }
    }

    /// Returns the groups of a host, for example to create or delete one. Get them again after each restart.
    ///
    /// # Panics
    ///
    /// Panics if the host has crashed, or if it runs no groups of this type of state machine.
    #[track_caller]
    pub fn groups(&self, id: u64) -> Groups<M> {
        let host = self.hosts.get(id);
        match host.groups.as_ref().and_then(|groups| groups.downcast_ref::<Groups<M>>()) {
            Some(groups) => groups.clone(),
            None => panic!("host {id} has crashed, or runs no groups of this state machine"),
        }
    }

    /// Like [`start`](Self::start), for an application with groups. A new host is empty until a
    /// group [adds](littleraft::Replica::change_members) it.
    ///
    /// # Errors
    ///
    /// Returns the error with which the host or one of its groups refuses to start.
    pub fn start_groups<N: RawStateMachine>(
        &self,
        id: u64,
        app: &App<N>,
    ) -> Result<Groups<N>, StartError> {
        start(&self.hosts, id, app).map_err(into_start_error)
    }

    /// Returns the disk and the wall clock of a host, for the tests of our offline tools.
    #[doc(hidden)]
    pub fn disk_and_clock(&self, id: u64) -> (SimDisk, SystemTime) {
        let disk = self.hosts.get(id).hardware.disk.clone();
        (disk, self.hosts.new_process(id, id.to_string(), None).1.now().wall)
    }

    /// Creates the application's groups on the initial members, and waits for their leaders.
    pub(super) async fn bootstrap_groups(&self, app: &App<M>) {
        let ids = 1..=self.hosts.settings.voters;
        let count = app.groups.unwrap_or(0);
        let create = |id| -> Result<(), Error> {
            let groups = start(&self.hosts, id, app)?;
            let members = || ids.clone().map(|id| (id, address(id)));
            (0..count).try_for_each(|group| groups.create(group, members()).map(drop))
        };
        for id in ids.clone() {
            create(id).unwrap_or_else(|error| panic!("host {id} refuses to start: {error}"));
        }
        for group in (0..count).map(|group| self.group(group)) {
            for id in ids.clone() {
                if let Err(error) = group.replica(id).started().await {
                    panic!("replica {id} cannot enter group {}: {error}", group.group);
                }
            }
            group.leader().await;
        }
    }
}

/// Starts a host, and opens its groups. A host that fails to do so is down.
fn start<M: RawStateMachine>(hosts: &Rc<Hosts>, id: u64, app: &App<M>) -> Result<Groups<M>, Error> {
    assert!(app.groups.is_some(), "the `App` has no groups; use `TestCluster::start`");
    let same_app = app.clone();
    hosts.boot(id, move |hosts| start(hosts, id, &same_app).map(drop).map_err(into_start_error));
    let (process, host) = hosts.new_process(id, id.to_string(), None);
    hosts.get(id).processes.push(Rc::new(RefCell::new(process)));

    let groups = start_empty(hosts, id, app, host)?;
    hosts.get(id).running = Some(Default::default());
    hosts.get(id).groups = Some(Box::new(groups.clone()));
    let handle = groups.clone();
    hosts.get(id).is_open = Some(Box::new(move |group| handle.get(group).is_ok()));
    hosts.shared.driver.wake();
    open_all(&groups).inspect_err(|_| hosts.crash(id))?;
    Ok(groups)
}

fn start_empty<M: RawStateMachine>(
    hosts: &Rc<Hosts>,
    id: u64,
    app: &App<M>,
    host: Arc<dyn Host>,
) -> Result<Groups<M>, Error> {
    let mut transport = hosts.transport(id);
    let listen = |endpoint| {
        transport.listen(HostListener { address: address(id), endpoint });
        Ok(Box::new(transport) as _)
    };
    let local = SendWrapper::new((Rc::downgrade(hosts), app.clone()));
    let start_group = move |group: u64, builder: Builder<M>| {
        let (hosts, app) = &*local;
        let hosts = hosts.upgrade().expect("run should not be over");
        // A durable state is outside the simulated disk, so it outlives the removal of its group.
        let state_dir = hosts.state_dir(id).join(group.to_string());
        let dir = Path::new(LOG_DIR).join(format!("groups/{group}"));
        if state_dir.exists() && matches!(hosts.get(id).hardware.disk.device(&dir), Ok(None)) {
            fs::remove_dir_all(&state_dir).expect("state directory should be removable");
        }
        hosts.start_replica(id, group, app, builder.state_dir(state_dir))
    };
    let disk = Arc::new(hosts.get(id).hardware.disk.clone());
    let platform = Platform {
        host,
        request_blocking: Arc::new(|| false),
        disk: Some(disk),
        max_descriptors: u64::MAX,
        trim_bytes: TRIM_BYTES,
        reserve_bytes: RESERVE_BYTES,
    };
    Groups::start_on(&Options::new(id, address(id), LOG_DIR), platform, listen, start_group)
}

/// Opens the groups before the host would, so that a test can use them at once.
fn open_all<M: RawStateMachine>(groups: &Groups<M>) -> Result<(), Error> {
    groups.list()?.into_iter().try_for_each(|group| groups.open(group).map(drop))
}

fn into_start_error(error: Error) -> StartError {
    match error {
        Error::Start { source, .. } => source,
        _ => StartError::io("cannot start the host", io::Error::other(error)),
    }
}

struct HostListener {
    address: String,
    endpoint: Arc<Endpoint>,
}

impl Listener for HostListener {
    fn address(&self) -> &str {
        &self.address
    }

    fn deliver(&self, payload: Payload) {
        if let Payload::Frame(_, frame) = payload {
            self.endpoint.receive(&frame).expect("frame should be intact");
        }
    }

    fn crashed(&self, address: &str) {
        self.endpoint.crashed(address);
    }
}

impl Network for Transport {
    fn send(&self, address: &str, class: MessageClass, frame: &[u8]) {
        self.transmit(address, Payload::Frame(class, frame.into()));
    }
}

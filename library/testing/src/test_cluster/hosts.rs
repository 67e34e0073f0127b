//! The simulated hosts, and the future that runs their processes.

use std::any::Any;
use std::cell::{Cell, RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use std::{fs, mem, thread};

use littleraft::config::Config;
use littleraft::error::{ReadError, StartError};
use littleraft::internal::{self, VirtualProcess, VirtualTimeGuard, Work};
use littleraft::raw::RawStateMachine;
use littleraft::status::Status;
use littleraft::{Builder, Pending, Replica};
use send_wrapper::SendWrapper;
use tempfile::TempDir;
use tokio::time::sleep_until;

use super::app::{AnyReplica, App};
use super::divergence::{Comparer, Values};
use super::process::{Hardware, Process};
use super::shared::{Shared, Transport};
use crate::internal::disk::{LOG_DIR, SimDisk};

/// The number of entries between two snapshots, unless the application has chosen one.
const SNAPSHOT_ENTRIES: u64 = 20;
const SEGMENT_BYTES: u64 = 16 << 10;
/// The number of rounds after which the driver lets other tasks run.
const ROUNDS_MAX: usize = 1_000;
/// The number of such turns at one virtual time that indicates an endless loop.
const BUSY_TURNS_MAX: usize = 1_000;

/// The settings of a test that apply to all of its hosts.
#[derive(Clone, Debug)]
pub(super) struct Settings {
    /// The number of initial members.
    pub(super) voters: u64,
    pub(super) has_frequent_snapshots: bool,
    pub(super) allows_divergence: bool,
    /// The duration of each kind of work, unless it is the default.
    pub(super) durations: BTreeMap<Work, Duration>,
}

/// All hosts of a run. No `RefCell` of this type is borrowed while the application's code runs,
/// because that code may call back into the cluster.
pub(super) struct Hosts {
    pub(super) shared: Arc<Shared>,
    pub(super) settings: Settings,
    pub(super) values: Arc<Values>,
    /// Holds the files of durable state machines.
    dir: TempDir,
    hosts: RefCell<BTreeMap<u64, Host>>,
    pub(super) is_over: Cell<bool>,
}

#[derive(Default)]
pub(super) struct Host {
    pub(super) hardware: Hardware,
    pub(super) is_paused: bool,
    /// Starts the application that the host ran last.
    pub(super) restart: Option<Rc<dyn Fn(&Rc<Hosts>) -> Result<(), StartError>>>,
    /// The replicas of that application by group, until the host crashes. An application without
    /// groups has only group 0.
    pub(super) running: Option<BTreeMap<u64, Running>>,
    /// The `Groups` of that application, if it has any.
    pub(super) groups: Option<Box<dyn Any>>,
    /// Returns whether those still have a group's replica.
    pub(super) is_open: Option<Box<dyn Fn(u64) -> bool>>,
    /// One for each replica.
    pub(super) processes: Vec<Rc<RefCell<Process>>>,
}

pub(super) struct Running {
    pub(super) replica: AnyReplica,
    /// Reads the status of the replica, whatever the type of its state machine.
    pub(super) status: Rc<dyn Fn() -> Status>,
    /// Compares the state once it has reached an index.
    pub(super) compare: Rc<dyn Fn(u64) -> Pending<thread::Result<()>, ReadError>>,
}

impl Running {
    fn new<M: RawStateMachine>(replica: &Replica<M>, comparer: Comparer) -> Self {
        let (for_status, for_read) = (replica.clone(), replica.clone());
        let compare = move |index| {
            let comparer = comparer.clone();
            for_read.read_at_least(index, move |machine| {
                catch_unwind(AssertUnwindSafe(|| comparer(None, Some(machine), None)))
            })
        };
        Self {
            replica: Box::new(replica.clone()),
            status: Rc::new(move || for_status.status()),
            compare: Rc::new(compare),
        }
    }
}

impl Hosts {
    pub(super) fn new(seed: u64, settings: Settings) -> Rc<Self> {
        let dir = TempDir::new().expect("temporary directory should be writable");
        Rc::new(Self {
            shared: Shared::new(seed),
            settings,
            values: Arc::default(),
            dir,
            hosts: RefCell::default(),
            is_over: Cell::new(false),
        })
    }

    pub(super) fn ids(&self) -> Vec<u64> {
        self.hosts.borrow().keys().copied().collect()
    }

    /// Returns a host, which must exist.
    #[track_caller]
    pub(super) fn get(&self, id: u64) -> RefMut<'_, Host> {
        match RefMut::filter_map(self.hosts.borrow_mut(), |hosts| hosts.get_mut(&id)) {
            Ok(host) => host,
            Err(_) => panic!("the test cluster has no host {id}"),
        }
    }

    #[track_caller]
    pub(super) fn assert_exists(&self, id: u64) {
        drop(self.get(id));
    }

    /// Returns the status of a host's replica in a group, unless the host has crashed or has none.
    pub(super) fn status(&self, id: u64, group: u64) -> Option<Status> {
        let host = self.get(id);
        if host.is_open.as_ref().is_some_and(|is_open| !is_open(group)) {
            return None;
        }
        let status = host.running.as_ref()?.get(&group)?.status.clone();
        drop(host);
        Some(status())
    }

    /// Returns the groups that have a replica on any host that is up.
    pub(super) fn groups(&self) -> BTreeSet<u64> {
        let hosts = self.hosts.borrow();
        hosts
            .values()
            .flat_map(|host| host.running.iter().flat_map(BTreeMap::keys))
            .copied()
            .collect()
    }

    /// Starts an application, and crashes the host first if it is running one.
    pub(super) fn start<M: RawStateMachine>(
        self: &Rc<Self>,
        id: u64,
        app: &App<M>,
    ) -> Result<Replica<M>, StartError> {
        assert!(app.groups.is_none(), "the `App` has groups; use `TestCluster::start_groups`");
        let same_app = app.clone();
        self.boot(id, move |hosts| hosts.start(id, &same_app).map(drop));
        let disk = self.get(id).hardware.disk.clone();
        let builder = self.builder(id).disk(disk).cluster(self.transport(id));
        let replica = self.start_replica(id, 0, app, builder)?;
        assert!(
            self.shared.is_listening(id) || replica.status().stopped.is_some(),
            "replica {id} does not use the simulated network; start it with the builder that \
             `App::with` provides, and do not call `Builder::cluster`"
        );
        Ok(replica)
    }

    /// Crashes or creates a host, and records how its application is started again.
    pub(super) fn boot(
        &self,
        id: u64,
        restart: impl Fn(&Rc<Self>) -> Result<(), StartError> + 'static,
    ) {
        self.add(id);
        self.crash(id);
        self.shared.record(format!("{id} starts"));
        let previous = self.get(id).restart.replace(Rc::new(restart));
        drop(previous);
    }

    /// Starts a replica and its tasks in a new process. The builder must have its disk and its
    /// transport.
    pub(super) fn start_replica<M: RawStateMachine>(
        self: &Rc<Self>,
        id: u64,
        group: u64,
        app: &App<M>,
        builder: Builder<M>,
    ) -> Result<Replica<M>, StartError> {
        let disk = self.get(id).hardware.disk.clone();
        let name = app.groups.map_or(id.to_string(), |_| format!("{id} in group {group}"));
        let Settings { has_frequent_snapshots, allows_divergence, .. } = self.settings;
        let comparer: Comparer = if allows_divergence {
            Arc::new(|_, _, _| {})
        } else {
            app.comparer(self.values.clone(), id)
        };
        let starter = self.starter(id, name, Some(comparer.clone()), has_frequent_snapshots);
        let replica = app.start(group, builder.virtual_process(starter), Arc::new(disk))?;
        let process = self.get(id).processes.last().cloned();
        let process = process.expect("replica should have a process");
        for task in app.tasks(&replica) {
            process.borrow_mut().spawn(task);
        }
        let running = Running::new(&replica, comparer);
        let previous = self.get(id).running.get_or_insert_default().insert(group, running);
        drop(previous);
        Ok(replica)
    }

    fn builder<M: RawStateMachine>(&self, id: u64) -> Builder<M> {
        let builder = Replica::builder(id).data_dir(LOG_DIR).state_dir(self.state_dir(id));
        if id <= self.settings.voters {
            builder.members((1..=self.settings.voters).map(|id| (id, address(id))))
        } else {
            let others = self.ids().into_iter().filter(|other| *other != id);
            builder.address(address(id)).join(others.map(address))
        }
    }

    /// Makes a builder start its replica in a new process on this host.
    pub(super) fn attach<M: RawStateMachine>(
        self: &Rc<Self>,
        id: u64,
        builder: Builder<M>,
    ) -> Builder<M> {
        self.add(id);
        let starter = self.starter(id, id.to_string(), None, false);
        builder.cluster(self.transport(id)).virtual_process(starter)
    }

    fn starter(
        self: &Rc<Self>,
        id: u64,
        name: String,
        comparer: Option<Comparer>,
        has_frequent_snapshots: bool,
    ) -> Starter {
        let (process, host) = self.new_process(id, name, comparer);
        Starter {
            local: SendWrapper::new((self.clone(), process)),
            id,
            host,
            has_frequent_snapshots,
        }
    }

    pub(super) fn new_process(
        &self,
        id: u64,
        name: String,
        comparer: Option<Comparer>,
    ) -> (Process, Arc<dyn internal::Host>) {
        let hardware = self.get(id).hardware.clone();
        Process::new(&self.shared, id, name, hardware, self.settings.durations.clone(), comparer)
    }

    pub(super) fn transport(&self, host: u64) -> Transport {
        Transport { shared: self.shared.clone(), host, number: None }
    }

    pub(super) fn add(&self, id: u64) {
        self.hosts.borrow_mut().entry(id).or_default();
    }

    /// Cuts the power of a host, unless it is down already.
    pub(super) fn crash(&self, id: u64) {
        let mut host = self.get(id);
        let processes = mem::take(&mut host.processes);
        let running = (host.running.take(), host.groups.take(), host.is_open.take());
        let disk = host.hardware.disk.clone();
        host.is_paused = false;
        drop(host);
        if processes.is_empty() {
            return;
        }
        self.shared.record(format!("{id} crashes"));
        // The peers detect a crashed process at once, but a power failure only by a timeout.
        if self.shared.lock().random.chance_permille(500) {
            self.shared.report_crash(id);
        }
        for process in processes {
            let mut process =
                process.try_borrow_mut().expect("a task should not crash its own host");
            process.interrupt();
        }
        drop(running);
        disk.cut_power(&mut self.shared.lock().random);
    }

    /// Ends the work in progress on a host, unless one of its own tasks is the caller.
    pub(super) fn finish_work(&self, id: u64) {
        let host = self.get(id);
        let processes = host.processes.iter().filter_map(|process| process.try_borrow().ok());
        processes.for_each(|process| process.finish_work());
    }

    /// Replaces the disk of a crashed host with an empty one.
    pub(super) fn wipe(&self, id: u64) {
        self.get(id).hardware.disk = SimDisk::default();
        let dir = self.state_dir(id);
        if dir.exists() {
            fs::remove_dir_all(dir).expect("state directory should be removable");
        }
    }

    /// Ends the run, and drops all processes, which may refer to the hosts.
    pub(super) fn clear(&self) {
        self.is_over.set(true);
        for id in self.ids() {
            let host = mem::take(&mut *self.get(id));
            drop(host);
        }
    }

    pub(super) fn state_dir(&self, id: u64) -> PathBuf {
        self.dir.path().join(id.to_string())
    }

    /// Runs the processes and delivers their messages.
    pub(super) async fn drive(&self) -> ! {
        let mut timer = pin!(sleep_until(self.shared.origin));
        let mut last_poll = 0;
        let mut busy_turns = 0;
        poll_fn(|context| {
            if mem::replace(&mut last_poll, self.shared.now()) < self.shared.now() {
                VirtualTimeGuard::time_advanced();
                busy_turns = 0;
            }
            // Wakeups during the rounds need not reach the runtime, because another round follows.
            self.shared.driver.take();
            let is_idle = (0..ROUNDS_MAX).any(|_| !self.run_round());
            self.shared.raise_failure();
            busy_turns += usize::from(!is_idle);
            assert!(
                busy_turns < BUSY_TURNS_MAX,
                "a task never sleeps, so the virtual time stands still"
            );
            self.shared.driver.register(context.waker());
            let is_due = self.deadline().is_some_and(|deadline| {
                let deadline = self.shared.origin + Duration::from_nanos(deadline);
                timer.as_mut().reset(deadline);
                timer.as_mut().poll(context).is_ready()
            });
            if is_due || !is_idle {
                context.waker().wake_by_ref();
            }
            Poll::Pending
        })
        .await
    }

    /// Polls at most one task of each process, and returns whether there was any.
    fn run_round(&self) -> bool {
        let now = self.shared.now();
        self.shared.deliver(now);
        let mut has_polled = false;
        for process in self.active_processes() {
            // An earlier task of this round may have crashed it.
            if let Some(process) = process.upgrade() {
                has_polled |= process.borrow_mut().step(now);
            }
        }
        has_polled
    }

    fn deadline(&self) -> Option<u64> {
        let deadlines = self
            .active_processes()
            .into_iter()
            .filter_map(|process| process.upgrade()?.borrow().deadline());
        deadlines.chain(self.shared.next_arrival()).min()
    }

    fn active_processes(&self) -> Vec<Weak<RefCell<Process>>> {
        let hosts = self.hosts.borrow();
        let active = hosts.values().filter(|host| !host.is_paused);
        active.flat_map(|host| host.processes.iter().map(Rc::downgrade)).collect()
    }
}

pub(super) fn address(id: u64) -> String {
    format!("host-{id}")
}

/// A process whose replica has not started yet.
struct Starter {
    local: SendWrapper<(Rc<Hosts>, Process)>,
    id: u64,
    host: Arc<dyn internal::Host>,
    has_frequent_snapshots: bool,
}

impl VirtualProcess for Starter {
    fn host(&self) -> Arc<dyn internal::Host> {
        self.host.clone()
    }

    fn configure(&self, config: &mut Config) {
        if self.has_frequent_snapshots && config.snapshot_entries.is_none() {
            config.snapshot_entries = Some(SNAPSHOT_ENTRIES);
            config.segment_bytes.get_or_insert(SEGMENT_BYTES);
            if config.retained_bytes.is_none() {
                config.retained_entries.get_or_insert(0);
            }
        }
    }

    fn start(self: Box<Self>, on_crash: Box<dyn FnOnce()>) {
        let (hosts, mut process) = self.local.take();
        process.on_crash = Some(on_crash);
        while process.step(hosts.shared.now()) {}
        let process = Rc::new(RefCell::new(process));
        hosts.get(self.id).processes.push(process);
        hosts.shared.driver.wake();
    }
}

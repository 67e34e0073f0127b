//! The code that a simulated host runs at each start.

use std::any::Any;
use std::fmt::Debug;
use std::rc::Rc;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use littleraft::disk::Disk;
use littleraft::error::StartError;
use littleraft::raw::{InMemory, RawStateMachine};
use littleraft::{Builder, Replica};

use super::divergence::{Comparer, Projection, Values, comparer};

/// The application that a host runs: a replica, and optionally the tasks around it.
///
/// A host starts it again after each crash. All hosts share its closures, so create the state of a
/// process inside them.
pub struct App<M: RawStateMachine> {
    start: Rc<dyn Fn(u64, Builder<M>, Arc<dyn Disk>) -> Result<Replica<M>, StartError>>,
    /// The number of groups that the initial members create, if the hosts run groups.
    pub(super) groups: Option<u64>,
    tasks: Vec<Rc<dyn Fn(Replica<M>) -> LocalBoxFuture<'static, ()>>>,
    projection: Option<Projection<M>>,
}

littleraft_core::impl_debug!(App<M: RawStateMachine>);

/// A replica whose state machine may have any type.
pub(super) type AnyReplica = Box<dyn Any>;

impl<M: RawStateMachine> App<M> {
    /// Runs an in-memory state machine with the default settings.
    pub fn new(factory: impl Fn() -> M + Clone + Send + 'static) -> Self
    where
        M: RawStateMachine<Kind = InMemory>,
    {
        Self::with(move |builder, _| builder.start(factory.clone()))
    }

    /// Starts the replica with your own settings, or with a durable state machine.
    ///
    /// The builder already has its id, its members, its transport and its disk, which `start` must
    /// not replace. Use [`Builder::id`] for settings that differ between hosts.
    ///
    /// With [`start_durable`](Builder::start_durable), the state is in a temporary
    /// directory on the real disk, where a crash loses nothing. To test how your state machine
    /// syncs, store it on the simulated disk that `start` receives, and call
    /// [`start_any`](Builder::start_any).
    pub fn with(
        start: impl Fn(Builder<M>, Arc<dyn Disk>) -> Result<Replica<M>, StartError> + 'static,
    ) -> Self {
        let start = Rc::new(move |_, builder, disk| start(builder, disk));
        Self { start, groups: None, tasks: Vec::new(), projection: None }
    }

    /// Runs [`Groups`](littleraft_groups::Groups) on each host, of which the initial members create
    /// `0..count`. Select one of them with [`TestCluster::group`](crate::TestCluster::group).
    ///
    /// `start` is like that of [`with`](Self::with), and also receives the id of the group. Tasks
    /// and comparisons apply to each group.
    ///
    /// Requires the feature `groups`.
    #[cfg(feature = "groups")]
    pub fn groups(
        count: u64,
        start: impl Fn(u64, Builder<M>, Arc<dyn Disk>) -> Result<Replica<M>, StartError> + 'static,
    ) -> Self {
        Self { start: Rc::new(start), groups: Some(count), tasks: Vec::new(), projection: None }
    }

    /// Adds a task that runs in each replica's process, such as a leader-only job.
    ///
    /// The task starts with its replica, is suspended while the host is paused, and is dropped in a
    /// crash. Its panic fails the test. None of this applies to a task from `tokio::spawn`.
    pub fn task<F: Future<Output = ()> + 'static>(
        mut self,
        task: impl Fn(Replica<M>) -> F + 'static,
    ) -> Self {
        self.tasks.push(Rc::new(move |replica| task(replica).boxed_local()));
        self
    }

    /// Compares a part of the state throughout the run, such as `Clone::clone`. The test fails as
    /// soon as two replicas have different values at the same log index, and names that index.
    ///
    /// The [digests](littleraft::StateMachine::digest) that production compares are always compared
    /// in this way, and so are the responses of a state machine that has a
    /// [`RESPONSE_ENCODING`](RawStateMachine::RESPONSE_ENCODING). The order of maps and sequences in
    /// a response is ignored, because that of a `HashMap` is arbitrary.
    ///
    /// `value` runs after each entry, or after each commit of a durable state machine, after a
    /// snapshot is restored, and at the end of the run. A large value is compared less often: one
    /// entry is skipped for each 16 KiB of its `Debug` text, up to a sixteenth of the log. The
    /// library's hash skips one for each KiB of the state. The latest 100,000 values are kept for
    /// lagging replicas. Replicas with different types of state machine are not compared.
    ///
    /// To compare a durable state after each command, wait for each response before you send the
    /// next command.
    pub fn compare<T: PartialEq + Debug + Send + 'static>(
        mut self,
        value: impl Fn(&M) -> T + Send + Sync + 'static,
    ) -> Self {
        self.projection = Some(Arc::new(move |machine, comparison| {
            comparison.assert_equal_states(|| value(machine));
        }));
        self
    }

    pub(super) fn comparer(&self, values: Arc<Values>, host: u64) -> Comparer {
        comparer(values, host, self.projection.clone())
    }

    pub(super) fn start(
        &self,
        group: u64,
        builder: Builder<M>,
        disk: Arc<dyn Disk>,
    ) -> Result<Replica<M>, StartError> {
        (self.start)(group, builder, disk)
    }

    pub(super) fn tasks(&self, replica: &Replica<M>) -> Vec<LocalBoxFuture<'static, ()>> {
        self.tasks.iter().map(|task| task(replica.clone())).collect()
    }
}

impl<M: RawStateMachine> Clone for App<M> {
    fn clone(&self) -> Self {
        Self {
            start: self.start.clone(),
            groups: self.groups,
            tasks: self.tasks.clone(),
            projection: self.projection.clone(),
        }
    }
}

//! The interface through which a test cluster runs an ordinary builder on virtual time.

use std::cell::Cell;
use std::marker::PhantomData;
use std::sync::Arc;

use super::Host;
use crate::config::Config;

/// A simulated process, in which one replica is about to start.
pub trait VirtualProcess: Send {
    /// Returns the host of the replica.
    fn host(&self) -> Arc<dyn Host>;

    /// Adjusts the settings that the application has chosen.
    fn configure(&self, config: &mut Config);

    /// Runs the replica until it waits. `on_crash` must be called before its tasks are dropped, so
    /// that its handles report it as stopped.
    fn start(self: Box<Self>, on_crash: Box<dyn FnOnce()>);
}

/// The number of results at one virtual time that indicates an endless loop.
const RESULTS_MAX: usize = 200_000;

thread_local! {
    /// The number of results that have been awaited since the virtual time last advanced.
    static RESULTS: Cell<usize> = const { Cell::new(0) };
    static VIRTUAL_TIME_GUARDS: Cell<usize> = const { Cell::new(0) };
}

/// Marks the current thread as one that runs replicas on virtual time, and must therefore not
/// block.
#[derive(Debug)]
pub struct VirtualTimeGuard(PhantomData<*const ()>);

impl VirtualTimeGuard {
    /// Marks the thread until the guard is dropped.
    pub fn enter() -> Self {
        VIRTUAL_TIME_GUARDS.set(VIRTUAL_TIME_GUARDS.get() + 1);
        Self::time_advanced();
        Self(PhantomData)
    }

    /// Records that the virtual time has advanced.
    pub fn time_advanced() {
        RESULTS.set(0);
    }

    /// Detects a loop of requests that complete at once. It may never yield, so only the requests
    /// themselves can.
    pub(crate) fn count_result() {
        if cfg!(feature = "testing") && Self::is_entered() {
            assert!(
                RESULTS.replace(RESULTS.get() + 1) < RESULTS_MAX,
                "{RESULTS_MAX} requests have completed while the virtual time stood still; sleep \
                 before you repeat a request"
            );
        }
    }

    pub(crate) fn is_entered() -> bool {
        VIRTUAL_TIME_GUARDS.get() > 0
    }
}

impl Drop for VirtualTimeGuard {
    fn drop(&mut self) {
        VIRTUAL_TIME_GUARDS.set(VIRTUAL_TIME_GUARDS.get() - 1);
    }
}

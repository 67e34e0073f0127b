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

thread_local! {
    static VIRTUAL_TIME_GUARDS: Cell<usize> = const { Cell::new(0) };
}

/// Marks the current thread as one that runs replicas on virtual time, and must therefore not block.
#[derive(Debug)]
pub struct VirtualTimeGuard(PhantomData<*const ()>);

impl VirtualTimeGuard {
    /// Marks the thread until the guard is dropped.
    pub fn enter() -> Self {
        VIRTUAL_TIME_GUARDS.set(VIRTUAL_TIME_GUARDS.get() + 1);
        Self(PhantomData)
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

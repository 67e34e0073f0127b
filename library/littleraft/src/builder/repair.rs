//! The settings for repairs.

use littleraft_engine::raw::RawStateMachine;

use super::Builder;
use crate::repair::{RepairOptions, Repairer};

impl<M: RawStateMachine> Builder<M> {
    /// Changes how the replica repairs lost or corrupt data, in the same way as
    /// [`options`](Self::options).
    ///
    /// A replica that finds corruption in its log, a snapshot or its state drops the state machine,
    /// moves all its data aside, calls the factory again and catches up from the other members. Its
    /// [`Replica`](crate::Replica) handles stay valid. [`Status::repair`](crate::status::Status::repair)
    /// shows the cause. Requests that were pending fail, and new ones wait until their timeout,
    /// after which they fail with [`Repairing`](crate::error::Unavailable::Repairing).
    ///
    /// A repair requires a majority of the other members. Without one, the replica keeps its data
    /// and waits indefinitely, and [`Repair::waiting`](crate::status::Repair::waiting) shows the
    /// reason. A replica that only fails to read old data for another member keeps serving until
    /// then. A replica whose state has diverged is not repaired, and stops.
    ///
    /// Repairing corruption also requires the built-in storage. A replica that starts empty rejoins
    /// with any storage, and whatever these options are.
    ///
    /// ```
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let builder = builder();
    /// let replica = builder
    ///     .repair(|repair| repair.repairs_per_day = 1)
    ///     .start(Counter::default)?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn repair(mut self, change: impl FnOnce(&mut RepairOptions)) -> Self {
        change(&mut self.repair_options);
        self
    }

    /// Calls `hook` before each repair, once the state machine has been dropped. The hook may block
    /// until all other code has closed the state's files. Requests fail immediately while it runs,
    /// so that it never waits for one.
    pub fn before_repair(mut self, hook: impl FnMut() + Send + 'static) -> Self {
        self.before_repair = Some(Box::new(hook));
        self
    }

    /// Returns the paths and settings for repairs, which require the built-in storage.
    pub(super) fn plan_repairs(&self) -> Option<Repairer> {
        if !self.repair_options.enabled || self.has_custom_storage {
            return None;
        }
        Some(Repairer {
            state: self.chosen_state_dir(),
            options: self.repair_options.clone(),
            ..Repairer::new(self.chosen_data_dir())
        })
    }
}

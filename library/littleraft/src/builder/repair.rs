//! The settings for repairs.

use littleraft_engine::raw::{Kind, RawStateMachine};

use super::Builder;
use crate::repair::Repairer;

impl<M: RawStateMachine> Builder<M> {
    /// Calls `hook` before each [repair](crate::config::Config::self_healing), once the state
    /// machine has been dropped. The hook may block until all other code has closed the state's
    /// files. Requests fail immediately while it runs, so that it never waits for one.
    pub fn before_repair(mut self, hook: impl FnMut() + Send + 'static) -> Self {
        self.before_repair = Some(Box::new(hook));
        self
    }

    /// Returns the paths and settings for repairs, which require all files to be on one disk.
    pub(super) fn plan_repairs(&self) -> Option<Repairer> {
        let spans_disks = M::Kind::IS_DURABLE && self.custom_disk.is_some();
        if !self.config.self_healing || spans_disks {
            return None;
        }
        Some(Repairer {
            state: M::Kind::IS_DURABLE.then(|| self.chosen_state_dir()),
            repairs_per_day: self.config.repairs_per_day,
            ..Repairer::on(self.chosen_disk(), self.chosen_data_dir())
        })
    }
}

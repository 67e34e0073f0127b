//! The repair of an app's own files. The library repairs the log by itself.

use std::error::Error;

use little_raft::heal::{Damage, HealError, Healing};

use crate::{ReplicaOptions, unfinished};

impl ReplicaOptions {
    /// Opens a state machine, whose files in the data directory have the names `state`. Damaged files are moved aside, in that order,
    /// if another replica has the state. The replica's start then fetches it.
    ///
    /// # Errors
    /// Those of `open`, and if a restore into the data directory has not ended.
    pub fn open_or_repair<M, E: Error + 'static>(
        &self,
        state: &[&str],
        open: impl Fn() -> Result<M, E>,
        is_damage: impl Fn(&E) -> bool,
    ) -> Result<M, Box<dyn Error>> {
        unfinished::refuse(&self.data_dir)?;
        match open() {
            Err(error)
                if is_damage(&error) && self.repair(state, &Damage::State(error.to_string())) =>
            {
                Ok(open()?)
            }
            opened => Ok(opened?),
        }
    }

    /// Returns whether the damaged data was given up.
    pub(crate) fn repair(&self, state: &[&str], damage: &Damage) -> bool {
        if self.no_heal {
            return false;
        }
        let paths = state.iter().map(|name| self.data_dir.join(name));
        let repaired = paths.fold(self.healing(), Healing::state).repair(damage);
        match &repaired {
            Ok(()) => crate::log!("replica {} heals: {damage}", self.id),
            Err(HealError::Alone) => {}
            Err(why) => crate::log!("replica {} can't heal: {why}", self.id),
        }
        repaired.is_ok()
    }

    pub(crate) fn healing(&self) -> Healing {
        Healing::new(&self.data_dir).version(env!("CARGO_PKG_VERSION"))
    }
}

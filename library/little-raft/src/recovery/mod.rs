//! Tools for the files of replicas that don't run: what is left after a majority was lost, and a group made of a backup.

mod recover;
mod restore;

#[doc(hidden)]
pub use recover::{Around, recover_group_around};
pub use recover::{Recovered, Recovery, Survivor, inspect_group, recover_group};
pub use restore::{Restoration, restore_group};

//! Checks a surviving replica before a quorum-loss recovery.

use std::io;
use std::path::Path;

use apps_common::{Recoverable, Recovery};

use crate::state::machine::Machine;

impl Recoverable for Machine {
    /// A file that was fetched from another replica can be ahead of this replica's log. The new
    /// cluster would reuse those log indexes, and the file would skip their changes.
    fn add_state(recovery: Recovery, dir: &Path, last_index: u64) -> io::Result<Recovery> {
        let machine = Self::open(dir)?;
        for database in machine.shared.databases.all() {
            let name = &database.name;
            match database.open().map(|file| file.stamp().index) {
                Ok(index) if index > last_index => {
                    return Err(io::Error::other(format!(
                        "database `{name}` contains entry {index}, but the log ends at \
                         {last_index}; recover another replica, or restore from the archive"
                    )));
                }
                Ok(_) => {}
                Err(error) if error.is_corruption() => {
                    eprintln!("warning: database `{name}` is corrupt on this replica: {error}");
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(recovery.machine(&machine))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::TestReplica;
    use crate::state::catalog::DEFAULT;

    #[test]
    fn file_ahead_of_the_log_prevents_recovery() {
        let mut replica = TestReplica::new();
        assert!(replica.apply(&replica.write_to(DEFAULT, "CREATE TABLE t (x)")));
        drop(replica.machine);
        let recovery = Recovery::accept_data_loss();
        let dir = replica.dir.path();
        let error = Machine::add_state(recovery.clone(), dir, 0).unwrap_err();
        assert!(error.to_string().contains("contains entry 1"), "{error}");
        assert!(Machine::add_state(recovery, dir, 1).is_ok());
    }
}

//! Recovers databases from the archive at a point in time.
//!
//! If a database's file was corrupt on the leader when a snapshot was taken, the snapshot omits
//! that database. A replay cannot fetch the missing database from another replica. Each database is
//! therefore checked before it is used, and the replay is retried from the previous snapshot if the
//! check fails.

pub mod export;
#[cfg(test)]
mod tests;

use std::error::Error;
use std::io::ErrorKind::InvalidData;
use std::io::{self, BufWriter, Write};
use std::path::Path;

use apps_common::{ReplayedState, Restorable};
use littleraft_admin::cli::{self, RestoreArgs};
use littleraft_archive::time::Utc;
use littleraft_archive::{Archive, RecoveryTarget};
use tempfile::NamedTempFile;

use crate::files::directory::create_temp_file;
use crate::files::pages::PagesError;
use crate::files::view::View;
use crate::state::catalog::Record;
use crate::state::machine::Machine;

/// A database at a point in time.
pub struct ArchivedDatabase {
    /// The content, as a plain SQLite file.
    pub file: NamedTempFile,
    /// The point in time, formatted for display.
    pub point_in_time: String,
}

impl ArchivedDatabase {
    /// Replays all databases in a temporary directory under `dir`, and keeps a copy of the database
    /// `name` in `dir`.
    ///
    /// # Errors
    /// Returns an error if the archive has no intact copy of the database at `target`, or an object
    /// store or file operation fails.
    pub fn fetch(
        archive: &Archive,
        name: &str,
        target: RecoveryTarget<Machine>,
        dir: &Path,
    ) -> Result<Self, Box<dyn Error>> {
        let check_one = |machine: &Machine| match find(machine, name) {
            Some(record) => check(machine, name, &record),
            None => Ok(()),
        };
        let replayed = ReplayedState::new(archive, target, dir, check_one)?;
        let machine = replayed.past.machine();
        let missing = || {
            format!(
                "database `{name}` did not exist at {}",
                Utc(replayed.past.time)
            )
        };
        let record = find(machine, name).ok_or_else(missing)?;
        let file = create_temp_file(dir)?;
        copy(&view(machine, name, &record)?, &file)?;
        Ok(Self {
            file,
            point_in_time: replayed.to_string(),
        })
    }
}

impl Restorable for Machine {
    const CLUSTER_NAME: &str = "sql-2";

    fn create(dir: &Path) -> io::Result<Self> {
        Self::open(dir).map_err(io::Error::other)
    }

    fn restore_backup(args: &RestoreArgs) -> Result<(), cli::Error> {
        args.run_durable(Self::create)
    }

    fn check(&self) -> io::Result<()> {
        let all = self.shared.catalog.lock().databases.clone();
        let mut corruption = Vec::new();
        for (name, record) in &all {
            match check(self, name, record) {
                Err(error) if error.kind() == InvalidData => corruption.push(error.to_string()),
                checked => checked?,
            }
        }
        if corruption.is_empty() {
            Ok(())
        } else {
            Err(io::Error::new(InvalidData, corruption.join(", and ")))
        }
    }
}

fn find(machine: &Machine, name: &str) -> Option<Record> {
    machine.shared.catalog.lock().databases.get(name).copied()
}

fn check(machine: &Machine, name: &str, record: &Record) -> io::Result<()> {
    match view(machine, name, record) {
        Err(error) if error.is_corruption() => {
            let text = format!("database `{name}` is corrupt ({error})");
            Err(io::Error::new(InvalidData, text))
        }
        result => Ok(result.map(drop)?),
    }
}

/// Opens a database and checks that its state is exactly the state that the catalog records.
fn view(machine: &Machine, name: &str, record: &Record) -> Result<View, PagesError> {
    let database = machine.shared.databases.get_or_add(record.id, name);
    let view = View::open(database.open_verified()?)?;
    if view.stamp == record.stamp {
        Ok(view)
    } else {
        Err(PagesError::corrupt(
            "the database file contains changes that the catalog does not record",
        ))
    }
}

fn copy(view: &View, file: &NamedTempFile) -> io::Result<()> {
    let mut out = BufWriter::new(file.as_file());
    view.write_plain(&mut out)?;
    out.flush()
}

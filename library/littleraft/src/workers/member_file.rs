//! Keeps the member file of a running member up to date, and completes its repair.

use std::io;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use littleraft_core::{Identity, Membership};
use parking_lot::{Mutex, MutexGuard};

use crate::error::StopReason;
use crate::runtime::channel::Receiver;
use crate::runtime::host::TaskKind;
use crate::runtime::time::Backoff;
use crate::status::shared::SharedStatus;
use crate::status::{Event, Repair};
use crate::storage::repairer::member_file::{MemberFile, RepairRecord};
use crate::storage::repairer::{Repairer, is_mount_point};
use crate::workers::Workers;

/// The delay before a failed write is repeated.
const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(1);

/// A writer that a worker uses while the member runs, and the member itself before and after that.
#[derive(Clone)]
pub(crate) struct SharedMemberFile(Arc<Mutex<MemberFileWriter>>);

impl SharedMemberFile {
    /// Records the membership after each request, and retries until that succeeds. Cancel-safe.
    pub(crate) async fn keep_current(self, mut requests: Receiver<()>, workers: Workers) {
        let Workers { host, status, .. } = workers.clone();
        let record = move || self.record(&status, host.unix_time());
        while requests.ready().await {
            let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
            loop {
                requests.take_all();
                match workers.run(TaskKind::MemberFile, record.clone()).await {
                    Ok(true) => break,
                    Ok(false) => {}
                    Err(error) => workers.warn(format!("cannot write the member file: {error}")),
                }
                workers.host.timeout(backoff.advance(), requests.ready()).await;
            }
        }
    }

    /// See [`MemberFileWriter::record`].
    pub(crate) fn record(&self, status: &SharedStatus, now: Duration) -> bool {
        self.lock().record(status, now)
    }

    pub(crate) fn last_repair(&self) -> Option<Repair> {
        self.lock().last_repair()
    }

    fn lock(&self) -> MutexGuard<'_, MemberFileWriter> {
        self.0.lock()
    }
}

/// The writer of a running member's member file.
pub struct MemberFileWriter {
    repairer: Repairer,
    identity: Identity,
    file: Option<MemberFile>,
    /// The membership of the last update, unless that has failed.
    written: Option<Membership>,
    has_failed: bool,
}

littleraft_core::impl_debug!(MemberFileWriter { identity });

impl MemberFileWriter {
    /// Creates a writer from the member file that was read at startup, which must be this member's.
    pub fn new(repairer: Repairer, identity: Identity, file: Option<MemberFile>) -> Self {
        Self { repairer, identity, file, written: None, has_failed: false }
    }

    pub(crate) fn share(self) -> SharedMemberFile {
        SharedMemberFile(Arc::new(Mutex::new(self)))
    }

    /// Records the membership or the removal of a replica. Returns `false` if a write has
    /// failed, and must be repeated. `now` is the time since the Unix epoch.
    fn record(&mut self, status: &SharedStatus, now: Duration) -> bool {
        let own = status.get();
        let members = own.stored_membership().clone();
        if self.written.as_ref() != Some(&members) {
            for event in self.update(members.clone(), now) {
                status.emit(&event);
            }
            status.set_repair(self.last_repair());
            self.written = (!self.has_failed).then_some(members);
        }
        // A removed member may bootstrap a new cluster afterward.
        if own.stopped == Some(StopReason::Removed) {
            self.repairer.remove_outer_copy();
        }
        !self.has_failed
    }

    /// Returns the latest repair, which may still be in progress.
    pub fn last_repair(&self) -> Option<Repair> {
        Some(self.describe(self.file.as_ref()?.repairs.last()?))
    }

    /// Records `members` if they list this data directory, and completes a repair once the member
    /// has regained its role. Returns the events to report.
    pub fn update(&mut self, members: Membership, now: Duration) -> Vec<Event> {
        let mut events = self.adopt(members, now);
        let warnings = match &self.file {
            Some(file) => self.repairer.write_member_file(file),
            None => Vec::new(),
        };
        let had_failed = std::mem::replace(&mut self.has_failed, !warnings.is_empty());
        if !had_failed {
            events.extend(warnings.into_iter().map(Event::Warning));
        }
        events
    }

    /// Updates the file in memory. If that ends a repair, the old data is deleted.
    fn adopt(&mut self, mut members: Membership, now: Duration) -> Vec<Event> {
        // A join and a repair do not use the version, so a new one alone is not worth four fsyncs.
        if let Some(MemberFile { members: old, .. }) = &self.file
            && *old == (Membership { version: old.version, ..members.clone() })
        {
            members.version = old.version;
        }
        let id = self.identity.member_id();
        let Some(own) = members.member(id.replica).filter(|_| members.contains(id)) else {
            return Vec::new();
        };
        let has_role =
            own.member_id() == id && !own.promote_when_caught_up && own.role == own.next_role;
        let is_former = |file: &MemberFile| {
            file.is_repairing() && file.identity.cluster != self.identity.cluster
        };
        let mut events = Vec::new();
        if self.file.as_ref().is_some_and(is_former) {
            match self.preserve_old_data(now) {
                Ok(text) => events.push(Event::Warning(text)),
                // Leave the repair unfinished, because finishing it would delete the data.
                Err(error) => {
                    let text = format!("cannot preserve the data of the former cluster: {error}");
                    return vec![Event::Warning(text)];
                }
            }
        }
        // A failed lookup must not erase the record that the directory is a mount point.
        let was_mounted = self.file.as_ref().is_some_and(|file| file.is_mounted);
        let is_mounted = is_mount_point(&*self.repairer.disk, &self.repairer.dir);
        let mut file = MemberFile {
            identity: self.identity,
            members,
            is_mounted: is_mounted.unwrap_or(was_mounted),
            repairs: self.file.take().map_or_else(Vec::new, |file| file.repairs),
        };
        if has_role {
            events.extend(self.end_repair(&mut file, now));
        }
        self.file = Some(file);
        events
    }

    /// Renames the old data of a repair that ends in another cluster, so that it is never deleted.
    /// It may be the last copy of the former cluster's data. Returns a message for the operator.
    fn preserve_old_data(&self, now: Duration) -> io::Result<String> {
        let mut text = String::from(
            "this member now belongs to a new cluster, without the data of the former one",
        );
        for old_data in self.repairer.old_data() {
            let name = old_data.file_name().unwrap_or_default().to_string_lossy();
            let preserved =
                old_data.with_file_name(format!("former-cluster-{}-{name}", now.as_millis()));
            match self.repairer.disk.rename(&old_data, &preserved) {
                Ok(()) => text += &format!("; its old data is in {}", preserved.display()),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Ok(text)
    }

    fn end_repair(&self, file: &mut MemberFile, now: Duration) -> Vec<Event> {
        let Some(repair) = file.repairs.last_mut().filter(|repair| repair.finished_at.is_none())
        else {
            return Vec::new();
        };
        repair.finished_at = Some(now);
        let mut events = vec![Event::Repair(self.describe(repair))];
        for old_data in self.repairer.old_data() {
            if let Err(error) = self.repairer.delete_old_data(&old_data) {
                let text = format!("cannot delete {}: {error}", old_data.display());
                events.push(Event::Warning(text));
            }
        }
        events
    }

    fn describe(&self, record: &RepairRecord) -> Repair {
        let time = |since_epoch| UNIX_EPOCH.checked_add(since_epoch).unwrap_or(UNIX_EPOCH);
        let mut repair = Repair::new(record.cause.clone(), time(record.started_at));
        repair.finished_at = record.finished_at.map(time);
        let old_data = record.old_data.as_ref();
        repair.old_data = old_data.map(|name| self.repairer.dir.join(name));
        repair
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use littleraft_core::Member;
    use littleraft_test_support::FaultyDisk;
    use littleraft_wal::Disk;

    use super::*;
    use crate::error::StartError;

    #[test]
    fn failed_lookup_keeps_the_record_of_a_mount_point() {
        let mut disk = FaultyDisk::in_memory();
        disk.create_dir("/data".as_ref()).unwrap();
        disk.inaccessible = Some("/data".into());
        let repairer = Repairer::on(Arc::new(disk), "/data");
        let identity = Identity { cluster: 1, replica: 1.into(), directory_id: 1 };
        let members = Membership::initial([Member {
            directory_id: Some(identity.directory_id),
            ..Member::voter(1, "1")
        }]);
        let file = MemberFile {
            identity,
            members: members.clone(),
            is_mounted: true,
            repairs: Vec::new(),
        };

        let mut writer = MemberFileWriter::new(repairer.clone(), identity, Some(file));
        assert!(writer.update(members, Duration::ZERO).is_empty());
        assert!(writer.file.unwrap().is_mounted);
        // The next start cannot determine whether the volume is still mounted.
        let error = repairer.member_file().unwrap_err();
        assert!(matches!(error, StartError::Io { .. }), "{error}");
    }
}

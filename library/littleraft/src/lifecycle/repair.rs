//! Self-healing: a replica with a corrupt log, snapshot or state joins its cluster again.
//!
//! 1. Corruption fails the start, or stops the member. If only data for other members is
//!    unreadable, the member first keeps serving until the others form a majority
//!    (`RaftLoop::stop_for_repair`).
//! 2. The replica sends a join request with a new directory id, and repeats it like any new replica
//!    (`join/mod.rs`). The cluster id and the addresses come from the member file, because the log
//!    may be unreadable.
//! 3. The leader adds the new directory as a learner (`raft_loop/peers/admission.rs`).
//! 4. Only once that is committed does the replica move its data aside
//!    (`storage/repairer/quarantine.rs`), because such a leader has all committed entries. It then
//!    starts again, empty.
//! 5. When it has caught up, the new directory takes the role of the old one (the core's
//!    `thesis/membership/replacement.rs`).
//! 6. The replica deletes the old data (`workers/member_file.rs`). Step 4 does so at once if the
//!    disk has no room for two copies.
//!
//! The only local remedy is to drop a corrupt log prefix that the state covers
//! (`storage/repairer/salvage.rs`). A diverged state is never repaired, because that would hide a
//! bug in `apply`.

use std::time::Duration;

use littleraft_core::{Identity, MemberId};

use super::Lifecycle;
use crate::error::{FatalCause, StartError, StopReason, StorageError};
use crate::lifecycle::join::{Admission, Decision, DiskContents};
use crate::runtime::host::Observation;
use crate::state_machine::raw::RawStateMachine;
use crate::storage::open_failed;
use crate::storage::release::check_binary;
use crate::storage::repairer::{MemberFile, RepairError};

impl<M: RawStateMachine> Lifecycle<M> {
    /// Joins the same cluster with a new directory id, unless there already is an `admission`. Only
    /// then is the data moved aside, because the admitting leader has all committed entries.
    ///
    /// Returns `error` if the replica cannot be repaired. The state machine must have been dropped.
    pub(super) async fn repair(
        &mut self,
        corruption: &StopReason,
        error: StartError,
        admission: Option<Admission>,
    ) -> Result<Admission, StartError> {
        let Some(repairer) = self.repairer.clone() else {
            return Err(error);
        };
        let id = self.resources.settings.id;
        let host = self.resources.host.clone();
        let abandon = |reason: RepairError| {
            if !matches!(reason, RepairError::Alone) {
                tracing::error!(%id, "cannot repair this member: {reason}");
            }
            error.clone()
        };
        let cause = corruption.corruption().unwrap_or_default();
        tracing::warn!(%id, "{cause}; this member attempts a repair");
        host.observe(Observation::Repairing(corruption));
        host.preemption_point().await;
        self.release_state_files();
        self.check_stop()?;

        self.complete_log().map_err(|error| abandon(error.into()))?;
        // The directory stays locked and unchanged until it is moved.
        let old = repairer.inspect().map_err(abandon)?;
        let admission = match admission {
            Some(admission) => admission,
            None => {
                let file = repairer.check_repair(id, &old).map_err(abandon)?;
                check_binary::<M>(&file.members)?;
                let backoff = repairer.check_rate(&file, host.unix_time()).map_err(abandon)?;
                self.resources.status.record_member_stop(corruption.clone());
                self.rejoin(file, backoff).await?
            }
        };
        self.check_stop()?;
        check_binary::<M>(&admission.committed.membership)?;
        let file = self.own_member_file().map_err(|error| abandon(error.into()))?;
        let file = file.unwrap_or_else(|| new_member_file(&admission));
        repairer.quarantine(&old, cause, file, host.unix_time()).map_err(abandon)?;
        Ok(admission)
    }

    fn complete_log(&self) -> Result<(), StartError> {
        Ok(self.resources.tuning.log.complete(&self.dir).map_err(open_failed)?)
    }

    /// Lets the application close the state's files. Requests fail in the meantime, because its
    /// hook may wait for code that waits for a request.
    fn release_state_files(&mut self) {
        self.queues.requests.watches.clear();
        if let Some(hook) = &mut self.before_repair {
            self.queues.requests.close(&self.resources.status);
            hook();
        }
        self.queues.requests.reopen();
    }

    async fn rejoin(
        &mut self,
        file: MemberFile,
        backoff: Duration,
    ) -> Result<Admission, StartError> {
        let id = MemberId::new(self.resources.settings.id, self.resources.host.random());
        let mut joiner =
            self.new_joiner(id, DiskContents::Corrupt(file.identity.cluster), Some(file))?;
        joiner.delay(self.resources.host.after(backoff));
        match self.request_admission(&mut joiner, None).await? {
            Decision::Admitted(admission) => Ok(admission),
            Decision::Founded(_) => unreachable!("corrupt replica should have no initial members"),
        }
    }

    /// Drops a corrupt part of the log that the state covers. Returns `error` if that does not
    /// help.
    pub(super) fn repair_locally(&self, machine: &M, error: StartError) -> Result<(), StartError> {
        let id = self.resources.settings.id;
        if let (Some(FatalCause::Open(StorageError::Corrupt(cause))), Some(repairer)) =
            (error.fatal_cause(), &self.repairer)
        {
            self.complete_log()?;
            match repairer.drop_corrupt_prefix(machine) {
                Ok(true) => {
                    tracing::warn!(
                        %id,
                        "dropped corrupt entries that were already applied: {cause}"
                    );
                    return Ok(());
                }
                Ok(false) => {}
                Err(RepairError::Start(error)) if error.is_unknown_format() => return Err(error),
                Err(error) => tracing::info!(%id, %error, "cannot repair the log locally"),
            }
        }
        Err(error)
    }

    /// Returns the member file of a new directory. If that replaces a lost one, a repair has begun.
    pub(super) fn member_file_after(
        &self,
        admission: &Admission,
    ) -> Result<Option<MemberFile>, StartError> {
        let mut file = self.own_member_file()?;
        let own = admission.committed.membership.member(admission.id.replica);
        if own.is_some_and(|own| own.member_id() != admission.id) {
            let file = file.get_or_insert_with(|| new_member_file(admission));
            if !file.is_repairing() {
                file.begin_repair(
                    "its data directory was empty".into(),
                    self.resources.host.unix_time(),
                    None,
                );
            }
        }
        Ok(file)
    }
}

fn new_member_file(admission: &Admission) -> MemberFile {
    let identity = Identity {
        cluster: admission.cluster,
        replica: admission.id.replica,
        directory_id: admission.id.directory_id,
    };
    MemberFile::new(identity, admission.committed.membership.clone())
}

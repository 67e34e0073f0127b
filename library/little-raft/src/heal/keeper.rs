//! Keeps the member file of a running member up to date, and completes its repair.

use std::time::{Duration, UNIX_EPOCH};

use little_raft_core::{Identity, Membership};
use little_raft_engine::event::{Event, Repair};

use super::member_file::{MemberFile, RepairRecord};
use super::{DAMAGED, Healing};

/// The writer of a running member's member file.
pub struct MemberFileKeeper {
    pub(crate) healing: Healing,
    identity: Identity,
    file: Option<MemberFile>,
}

impl MemberFileKeeper {
    /// Creates a keeper from the member file that was read at startup.
    pub fn new(healing: Healing, identity: Identity, file: Option<MemberFile>) -> Self {
        let file = file.filter(|file| file.identity.replica == identity.replica);
        Self {
            healing,
            identity,
            file,
        }
    }

    /// Returns the latest repair, which may still be in progress.
    pub fn last_repair(&self) -> Option<Repair> {
        Some(self.describe(self.file.as_ref()?.repairs.last()?))
    }

    /// Records `members` if they bind this data directory, and completes a repair once the member
    /// has regained its role. Returns the events to report.
    pub fn update(&mut self, members: Membership, now: Duration) -> Vec<Event> {
        let mut events = Vec::new();
        let own = members.member(self.identity.replica);
        if let Some(own) = own.filter(|own| own.directory_id == Some(self.identity.directory_id)) {
            let has_role = !own.promote_when_caught_up && own.role == own.next_role;
            let before = self.file.take();
            events.extend(
                before
                    .as_ref()
                    .and_then(|it| self.new_group(it, &members, now)),
            );
            let mut file = MemberFile {
                identity: self.identity.clone(),
                members,
                is_mounted: self.healing.is_mounted(),
                repairs: before.map_or_else(Vec::new, |file| file.repairs),
            };
            if has_role {
                events.extend(self.end_repair(&mut file, now));
            }
            self.file = Some(file);
        }
        let file = self.file.iter();
        let warnings = file.flat_map(|file| self.healing.write_member_file(file));
        events.extend(warnings.map(Event::Warning));
        events
    }

    /// Deletes the outer member file, so that a removed member may bootstrap a new cluster.
    pub fn removed(&self) {
        self.healing.remove_outer_copy();
    }

    /// Detects that this member now belongs to a new cluster, because re-admission would have
    /// increased the membership version. The old data may then be the last copy, so it is kept.
    fn new_group(&self, before: &MemberFile, members: &Membership, now: Duration) -> Option<Event> {
        let (former, own) = (&before.identity, &self.identity);
        let is_renewed = former.cluster == own.cluster && members.version > before.members.version;
        if !before.is_repairing() || former.directory_id == own.directory_id || is_renewed {
            return None;
        }
        let mut text = "this member was empty, and belongs to a new group now, without the data of the former one".to_owned();
        let dir = &self.healing.log_dir;
        let kept = dir.join(format!("former-group-{}", now.as_millis()));
        if self.healing.disk.rename(&dir.join(DAMAGED), &kept).is_ok() {
            text += &format!("; its old data stays in {}", kept.display());
        }
        Some(Event::Warning(text))
    }

    fn end_repair(&self, file: &mut MemberFile, now: Duration) -> Vec<Event> {
        let Some(repair) = file.repairs.last_mut().filter(|it| it.ended.is_none()) else {
            return Vec::new();
        };
        repair.ended = Some(now);
        let mut events = vec![Event::Healing(self.describe(repair))];
        let old_data = self.healing.log_dir.join(DAMAGED);
        if let Err(error) = self.healing.disk.remove_dir(&old_data) {
            let text = format!("cannot delete {}: {error}", old_data.display());
            events.push(Event::Warning(text));
        }
        events
    }

    fn describe(&self, record: &RepairRecord) -> Repair {
        let mut repair = Repair::new(record.cause.clone(), UNIX_EPOCH + record.began);
        repair.ended = record.ended.map(|ended| UNIX_EPOCH + ended);
        let old_data = record.old_data.as_ref();
        repair.old_data = old_data.map(|name| self.healing.log_dir.join(name));
        repair
    }
}

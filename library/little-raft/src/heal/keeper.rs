//! Keeps the mark of a running member up to date, and ends its repair once it is whole.

use std::fs;
use std::io::ErrorKind;

use little_raft_core::{Identity, Member, Membership};

use super::mark::{Mark, now};
use super::{Healing, Repair};
use crate::shared_status::Status;
use little_raft_engine::event::Event;

/// The folder with the old data of repairs under way, within the log's directory.
pub(super) const DAMAGED: &str = "damaged";

pub(crate) struct MarkKeeper {
    pub(crate) healing: Healing,
    identity: Identity,
    mark: Option<Mark>,
}

impl MarkKeeper {
    /// `mark` is the one that the start has found or changed.
    pub(crate) fn new(healing: Healing, identity: Identity, mark: Option<Mark>) -> Self {
        let mark = mark.filter(|mark| mark.identity.replica == identity.replica);
        Self {
            healing,
            identity,
            mark,
        }
    }

    pub(crate) fn last_repair(&self) -> Option<Repair> {
        let noted = self.mark.as_ref()?.repairs.last();
        noted.map(|noted| self.healing.shown(noted))
    }

    /// Notes the members, once they have this replica for its data directory. Returns what there is to tell.
    pub(crate) fn look(&mut self, status: &Status) -> Vec<Event> {
        let is_own = |it: &&Member| {
            (it.id, it.directory_id) == (status.id, Some(self.identity.directory_id))
        };
        let Some(own) = status.members.iter().find(is_own) else {
            let unchanged = self.mark.iter();
            let warnings = unchanged.flat_map(|mark| self.healing.write_mark(mark));
            return warnings.map(Event::Warning).collect();
        };
        let before = self.mark.take();
        let mut events = Vec::from_iter(before.as_ref().and_then(|it| self.new_group(it, status)));
        let mut mark = Mark {
            identity: self.identity.clone(),
            members: Membership {
                version: status.members_version,
                members: status.members.to_vec(),
                timing: Some(status.timing),
                instance: status.instance,
            },
            is_mounted: self.healing.is_mounted(),
            repairs: before.map_or_else(Vec::new, |mark| mark.repairs),
        };
        if !own.promote_when_caught_up && own.role == own.next_role {
            events.extend(self.end_repair(&mut mark));
        }
        events.extend(
            self.healing
                .write_mark(&mark)
                .into_iter()
                .map(Event::Warning),
        );
        self.mark = Some(mark);
        events
    }

    /// A member that was removed may begin a group of its own.
    pub(crate) fn removed(&self) {
        self.healing.remove_mark_beside();
    }

    /// Notices that this member belongs to a new group now. A renewal would have made a newer membership than the marked one.
    ///
    /// The old data of an unfinished repair may then be the last copy. It gets a name under which nothing removes it.
    fn new_group(&self, before: &Mark, status: &Status) -> Option<Event> {
        let (former, own) = (&before.identity, &self.identity);
        let is_renewed =
            former.cluster == own.cluster && status.members_version > before.members.version;
        if !before.is_healing() || former.directory_id == own.directory_id || is_renewed {
            return None;
        }
        let mut text = "this member was empty, and belongs to a new group now, without the data of the former one".to_owned();
        let dir = &self.healing.log_dir;
        let kept = dir.join(format!("former-group-{}", now().as_millis()));
        if fs::rename(dir.join(DAMAGED), &kept).is_ok() {
            text += &format!("; its old data stays in {}", kept.display());
        }
        Some(Event::Warning(text))
    }

    fn end_repair(&self, mark: &mut Mark) -> Vec<Event> {
        let Some(repair) = mark.repairs.last_mut().filter(|it| it.ended.is_none()) else {
            return Vec::new();
        };
        repair.ended = Some(now());
        let mut events = vec![Event::Healing(self.healing.shown(repair))];
        let old_data = self.healing.log_dir.join(DAMAGED);
        match fs::remove_dir_all(&old_data) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                let text = format!("the old data in {} stays: {error}", old_data.display());
                events.push(Event::Warning(text));
            }
            _ => {}
        }
        events
    }
}

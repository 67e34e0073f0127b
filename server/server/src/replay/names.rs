//! Member names for display. Recordings contain only sixteen-digit hexadecimal IDs.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use little_raft_dashboard::frame::Recording;
use little_raft_tools::record::playback::{Playback, Record};
use little_raft_tools::record::player::Frame as Step;

use crate::data_dir;

/// Member names, keyed by the formatted ID.
#[derive(Debug, Default)]
pub struct Names(BTreeMap<String, String>);

impl Names {
    /// Loads the names that the servers saved in these directories, falling back to the directory
    /// name.
    pub fn of(data_dirs: &[PathBuf], records: &[Record]) -> Self {
        let dirs = data_dirs.iter().zip(records);
        let of_dirs = dirs.filter_map(|(dir, record)| Some((id(record)?, name_of_dir(dir)?)));
        let noted = data_dirs.iter().flat_map(|dir| data_dir::names(dir));
        Self::distinct(of_dirs.chain(noted).collect())
    }

    /// Drops any name that is shared by several members, so that those members are shown by ID.
    fn distinct(all: BTreeMap<String, String>) -> Self {
        let mut names = all.clone();
        names.retain(|_, name| all.values().filter(|other| *other == name).count() == 1);
        Self(names)
    }

    /// Replaces the IDs in `text` with names.
    pub fn in_text(&self, text: &str) -> String {
        let names = self.0.iter();
        names.fold(text.to_owned(), |text, (id, name)| text.replace(id, name))
    }

    /// Sets the replica names in a recording. The dashboard replaces IDs with names in event texts,
    /// but only for members that have a recording. The IDs of all other members are replaced here.
    pub fn apply_to(&self, recording: &mut Recording) {
        let mut others = Self(self.0.clone());
        for frame in &mut recording.frames {
            for replica in &mut frame.replicas {
                if let Some(name) = self.0.get(&replica.id) {
                    replica.name.clone_from(name);
                    others.0.remove(&replica.id);
                }
            }
        }
        for event in recording
            .frames
            .iter_mut()
            .flat_map(|frame| &mut frame.events)
        {
            event.text.en = others.in_text(&event.text.en);
            event.text.zh = others.in_text(&event.text.zh);
        }
    }
}

/// Returns the ID of the replica that wrote a recording.
fn id(record: &Record) -> Option<String> {
    match Playback::new(record).next()? {
        (_, Step::State(raft)) => Some(raft.config().id.to_string()),
        _ => None,
    }
}

fn name_of_dir(dir: &Path) -> Option<String> {
    let name = dir.file_name()?.to_string_lossy();
    Some(name.strip_suffix(".little-raft").unwrap_or(&name).into())
}

#[cfg(test)]
mod tests {
    use little_raft_dashboard::frame::{Frame, PageEvent, Replica, Text};

    use super::*;

    fn names(pairs: &[(&str, &str)]) -> Names {
        let pairs = pairs.iter().map(|&(id, name)| (id.into(), name.into()));
        Names::distinct(pairs.collect())
    }

    #[test]
    fn duplicate_names_fall_back_to_ids() {
        let names = names(&[("a1", "data"), ("b2", "data"), ("c3", "north")]);
        assert_eq!(names.in_text("a1, b2, c3"), "a1, b2, north");
    }

    #[test]
    fn members_are_named_with_or_without_a_recording() {
        let text = |leader| Text {
            en: format!("follows {leader}"),
            zh: format!("跟随 {leader}"),
        };
        let mut recording = Recording::default();
        recording.frames.push(Frame {
            replicas: vec![Replica {
                id: "a1".into(),
                ..Replica::default()
            }],
            events: vec![PageEvent {
                text: text("b2"),
                ..PageEvent::default()
            }],
            ..Frame::default()
        });
        names(&[("a1", "north"), ("b2", "south")]).apply_to(&mut recording);
        assert_eq!(recording.frames[0].replicas[0].name, "north");
        assert_eq!(recording.frames[0].events[0].text, text("south"));
    }
}

//! The files of the front end, which are embedded in the binary.

use std::sync::LazyLock;

use axum::Router;
use axum::http::header;
use axum::routing::get;
use serde::Serialize;

use crate::frame::{Recording, Text};

macro_rules! embed {
    ($($name:literal,)*) => {
        &[$(($name, include_str!(concat!("../../../web/", $name)))),*]
    };
}

pub const INDEX: &str = include_str!("../../../web/index.html");

/// The name and the contents of each file in `web`.
const FILES: &[(&str, &str)] = embed![
    "LICENSE-htm",
    "LICENSE-preact",
    "LICENSE-uplot",
    "base.css",
    "changes.js",
    "format.js",
    "health.js",
    "history.js",
    "icon.svg",
    "index.html",
    "live.js",
    "logs.js",
    "longlist.js",
    "main.js",
    "messages.js",
    "page.js",
    "parts.css",
    "playbar.js",
    "player.js",
    "plots.js",
    "preact.js",
    "recordings/figure_8.json",
    "recordings/late_append_entries.json",
    "recordings/membership_change_of_a_new_leader.json",
    "recordings/partial_partition.json",
    "recordings/read_from_a_deposed_leader.json",
    "recordings/vote_before_its_flush.json",
    "replicas.js",
    "ring.js",
    "shared.js",
    "timeline.js",
    "tryit.js",
    "uplot.css",
    "uplot.js",
    "verdict.js",
    "words.js",
];

/// A recording that is bundled with the dashboard.
#[derive(Serialize)]
pub struct RecordingEntry {
    file: &'static str,
    title: Text,
}

pub fn recordings() -> &'static [RecordingEntry] {
    static RECORDINGS: LazyLock<Vec<RecordingEntry>> = LazyLock::new(|| {
        let entries = FILES.iter().filter_map(|(name, contents)| {
            let file = name.strip_prefix("recordings/")?;
            let recording = serde_json::from_str::<Recording>(contents);
            let title = recording.expect("bundled recording should be valid").title;
            Some(RecordingEntry { file, title })
        });
        entries.collect()
    });
    &RECORDINGS
}

pub fn routes() -> Router {
    FILES
        .iter()
        .fold(Router::new(), |routes, &(name, contents)| {
            let response = ([(header::CONTENT_TYPE, content_type(name))], contents);
            routes.route(&format!("/{name}"), get(response))
        })
}

fn content_type(name: &str) -> &'static str {
    match name.rsplit_once('.').map(|(_, extension)| extension) {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("json") => "application/json",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_file_is_embedded() {
        for directory in ["", "recordings/"] {
            let path = format!("{}/web/{directory}", env!("CARGO_MANIFEST_DIR"));
            for entry in std::fs::read_dir(path).expect("directory should exist") {
                let entry = entry.expect("directory should be readable");
                let name = format!("{directory}{}", entry.file_name().to_string_lossy());
                let is_embedded = FILES.iter().any(|(file, _)| *file == name);
                assert!(is_embedded || entry.path().is_dir(), "add {name} to FILES");
            }
        }
    }

    #[test]
    fn bundled_recordings_are_valid_and_small() {
        assert!(!recordings().is_empty());
        for (name, contents) in FILES.iter().filter(|(name, _)| name.ends_with(".json")) {
            assert!(contents.len() < 200_000, "{name} is too large");
            let recording: Recording = serde_json::from_str(contents).expect(name);
            assert!(!recording.frames.is_empty(), "{name} has no frames");
        }
    }
}

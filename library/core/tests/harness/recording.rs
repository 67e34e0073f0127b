//! Turns a scenario into a recording for the dashboard. The scenario runs twice: with a known bug,
//! and without it.
//!
//! The file starts with the lines `title`, `about` and `mutant`, where the mutant names the bug in
//! `testing/sim/mutants.toml`. The rest consists of scenario commands (see `command.rs`) without
//! transcripts, and of these lines:
//! ```text
//! note English | 中文          introduces the next steps; the first note starts the recording
//! broken English | 中文        describes the guarantee that was violated
//! bug: <line>                  runs only with the bug
//! rule: <line>                 runs only without the bug
//! ```

use std::collections::BTreeSet;
use std::path::Path;

use littleraft_dashboard::frame::{Frame, Kind, Recording, Text};

use super::recorder::Recorder;
use super::world::World;

/// The pause between the two parts.
const PAUSE_MS: f64 = 1000.0;

/// Runs a scenario. The scenario's bug is enabled if `LITTLE_RAFT_MUTANT` names that bug. If
/// `LITTLE_RAFT_RECORDINGS` is set, the recording is written to the directory that the variable
/// specifies. The run with the bug must be recorded first, because the run without the bug is
/// appended to the same recording.
pub fn record(path: &Path) {
    let active = std::env::var("LITTLE_RAFT_MUTANT").ok();
    let active = active.as_deref().filter(|mutant| !mutant.is_empty());
    let file = std::env::var_os("LITTLE_RAFT_RECORDINGS").map(|dir| {
        let name = path.with_extension("json");
        Path::new(&dir).join(name.file_name().expect("scenario should have a file name"))
    });
    let before = file.as_ref().filter(|_| active.is_none()).map(|file| {
        let text = std::fs::read(file).expect("the part with the bug should be recorded first");
        serde_json::from_slice(&text).expect("recording should be valid JSON")
    });
    let recording = play(path, active, before);
    if let (Some(file), Some(recording)) = (file, recording) {
        std::fs::write(file, json(&recording)).expect("recordings directory should be writable");
    }
}

/// Serializes a recording with one frame per line, for readable diffs.
fn json(recording: &Recording) -> String {
    let title = serde_json::to_string(&recording.title).expect("recording should be serializable");
    let about = serde_json::to_string(&recording.about).expect("recording should be serializable");
    let frames = recording.frames.iter().map(serde_json::to_string);
    let frames: Result<Vec<String>, _> = frames.collect();
    let frames = frames
        .expect("recording should be serializable")
        .join(",\n");
    format!("{{\"title\":{title},\n\"about\":{about},\n\"frames\":[\n{frames}\n]}}\n")
}

/// Returns the recording with the new frames appended.
fn play(path: &Path, active: Option<&str>, before: Option<Recording>) -> Option<Recording> {
    let text = std::fs::read_to_string(path).expect("scenario should be readable");
    let is_line = |line: &&str| !line.is_empty() && !line.starts_with('#');
    let mut lines = text.lines().filter(is_line);
    let mut head = |name| {
        let line = lines.next().and_then(|line| line.strip_prefix(name));
        line.expect("scenario should start with title, about and mutant")
    };
    let (title, about, mutant) = (head("title "), head("about "), head("mutant "));
    if active.is_some_and(|active| active != mutant) {
        return None;
    }
    let mut recording = before.unwrap_or_else(|| Recording {
        title: both(title),
        about: both(about),
        frames: Vec::new(),
    });
    let begins = recording
        .frames
        .last()
        .map_or(0.0, |frame| frame.time + PAUSE_MS);
    let frames = film(lines, active.is_some(), begins);
    recording.frames.extend(frames);
    Some(recording)
}

fn film<'a>(lines: impl Iterator<Item = &'a str>, has_bug: bool, begins: f64) -> Vec<Frame> {
    let mut world = World::default();
    world.skips_safety_checks = has_bug;
    let (ours, others) = if has_bug {
        ("bug: ", "rule: ")
    } else {
        ("rule: ", "bug: ")
    };
    for line in lines.filter(|line| !line.starts_with(others)) {
        let line = line.strip_prefix(ours).unwrap_or(line);
        let (command, rest) = line.split_once(' ').unwrap_or((line, ""));
        match command {
            "note" => {
                world
                    .film
                    .get_or_insert_with(|| Recorder::beginning_at(begins));
                world.record_note(Kind::Remark, both(rest));
            }
            "broken" => world.record_note(Kind::Trouble, both(rest)),
            _ => world.run_command(line),
        }
    }
    world.finish_recording()
}

/// Parses a bilingual text, and checks that both languages mention the same replicas, numbers and
/// values.
fn both(text: &str) -> Text {
    let (en, zh) = text
        .split_once(" | ")
        .expect("text should have two languages");
    assert_eq!(figures(en), figures(zh), "{text}");
    Text {
        en: en.to_owned(),
        zh: zh.to_owned(),
    }
}

fn figures(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '=');
    let is_figure = |word: &&str| word.contains(|c: char| c.is_ascii_digit());
    words.filter(is_figure).collect()
}

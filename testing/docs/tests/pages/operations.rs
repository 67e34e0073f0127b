//! Checks `server/docs/troubleshooting.md` against the sources: it must explain every fatal error
//! of the server, and quote only messages that exist.

use std::path::Path;

use crate::repository::{files, read};

const ERROR_REFERENCE: &str = "server/docs/troubleshooting.md";

/// The error types that can terminate the server or prevent its start, by source file.
const FATAL_ERROR_TYPES: &[(&str, &[&str])] = &[
    ("server/src/config/error.rs", &["ConfigError"]),
    ("server/src/serve/error.rs", &["ServeError"]),
    ("server/src/api/tokens/jwt.rs", &["JwtError"]),
    ("server/src/data_dir.rs", &["DirError"]),
    ("server/src/store/error.rs", &["StoreError"]),
    ("library/littleraft/src/error/fatal.rs", &["FatalCause"]),
    ("library/littleraft/src/error/stop.rs", &["StopReason"]),
    ("library/littleraft/src/error/storage.rs", &["StorageError"]),
    ("library/littleraft/src/error/join.rs", &["JoinCause"]),
    ("library/littleraft/src/error/start.rs", &["StartError"]),
    ("library/littleraft/src/storage/repairer/mod.rs", &["RepairError"]),
    ("library/wal/src/error.rs", &["Corruption", "Error"]),
];

/// The minimum length of a phrase that is unlikely to match by accident.
const DISTINCTIVE_LEN: usize = 18;

/// The key phrases of library errors that the server cannot trigger.
const LIBRARY_ONLY: &[&str] = &[
    "the group was deleted",
    "is incomplete without the journal of its host",
    "the state machine contains data from outside the cluster",
    "the cluster has version",
    "waiting to be initialized, or to be added to a cluster",
];

/// The key phrases of log errors for data that was compacted or replaced while it was being read.
const OBSOLETE_READS: &[&str] = &[
    "is covered by the snapshot at",
    "covers the entries missing from the log, which begins after",
];

/// Reads a source file and joins string literals that are continued with a backslash.
fn read_source(path: impl AsRef<Path>) -> String {
    let text = read(path);
    let mut parts = text.split("\\\n");
    let first = parts.next().unwrap_or_default().to_owned();
    let joined = parts.fold(first, |text, part| text + part.trim_start());
    joined.replace("\\\"", "'").replace("\\`", "`")
}

/// Returns the `#[error]` format strings of the type `name`.
fn error_messages(source: &str, name: &str) -> Vec<String> {
    let declarations = ["enum", "struct"].map(|kind| format!("pub {kind} {name} {{"));
    let declaration = declarations
        .iter()
        .find_map(|declaration| source.find(declaration))
        .unwrap_or_else(|| panic!("type {name} not found"));
    let start = source[..declaration]
        .rfind("#[derive(")
        .expect("error type should have a derive attribute");
    let len = source[declaration..].find("\n}").expect("error type should have a closing brace");
    source[start..declaration + len]
        .split("#[error(")
        .skip(1)
        .filter_map(|rest| rest.trim_start().strip_prefix('"'))
        .filter_map(|rest| rest.split('"').next())
        .map(Into::into)
        .collect()
}

/// Returns the phrase that identifies a message. The phrase is the first sufficiently long run of
/// literal text that precedes the message's hint. If no run is long enough, the longest run is
/// used.
fn key_phrase(message: &str) -> String {
    let without_hint = message.split(';').next().unwrap_or_default();
    let literals = without_hint.split('{').enumerate().map(|(index, part)| match index {
        0 => part,
        _ => part.split_once('}').map_or("", |(_, rest)| rest),
    });
    let phrases: Vec<&str> = literals
        .flat_map(|literal| literal.split(": "))
        .map(|phrase| phrase.trim_matches([' ', ',', '(', ')']))
        .collect();
    phrases
        .iter()
        .find(|phrase| phrase.len() >= DISTINCTIVE_LEN)
        .or(phrases.iter().max_by_key(|phrase| phrase.len()))
        .map_or_else(String::new, |phrase| (*phrase).into())
}

/// Converts a documented message to a format string by replacing uppercase words with `{}`.
fn to_format_string(message: &str) -> String {
    let is_placeholder = |word: &str| {
        let word = word.trim_end_matches(',');
        word.chars().all(|letter| letter.is_ascii_uppercase())
    };
    let words = message.split(' ').map(|word| if is_placeholder(word) { "{}" } else { word });
    words.collect::<Vec<_>>().join(" ")
}

/// Returns the concatenated sources of the server and its dependencies in this workspace.
fn server_sources() -> String {
    let crates = [
        "server",
        "server/cli",
        "library/littleraft",
        "library/core",
        "library/admin",
        "library/wal",
        "library/net",
    ];
    let paths = crates.iter().flat_map(|name| files(format!("{name}/src"), "rs"));
    paths.map(read_source).collect()
}

#[test]
fn every_fatal_error_is_documented() {
    let document = read(ERROR_REFERENCE);
    let mut undocumented = Vec::new();
    for (file, names) in FATAL_ERROR_TYPES {
        let source = read_source(file);
        for name in *names {
            for message in error_messages(&source, name) {
                let phrase = key_phrase(&message);
                let is_exempt = [LIBRARY_ONLY, OBSOLETE_READS].concat().contains(&&*phrase);
                if !document.contains(&phrase) && !is_exempt {
                    undocumented.push(format!("{name}: {phrase}"));
                }
            }
        }
    }
    assert!(undocumented.is_empty(), "{undocumented:#?}");
}

#[test]
fn every_documented_message_exists() {
    let document = read(ERROR_REFERENCE);
    let sources = server_sources();
    let missing: Vec<&str> = document
        .lines()
        .filter_map(|line| line.strip_prefix("| `"))
        .filter_map(|row| row.split(" | ").next())
        .flat_map(|first_column| first_column.split('`').step_by(2))
        .filter(|message| !sources.contains(&key_phrase(&to_format_string(message))))
        .collect();
    assert!(missing.is_empty(), "{missing:#?}");
}

/// Error messages must never advise deleting a data directory, because it may hold the last
/// complete copy of the data.
#[test]
fn no_message_advises_deleting_data() {
    let mut advice = vec!["then its data".to_owned(), "choose another directory".to_owned()];
    for verb in ["clear", "delete", "empty", "erase", "remove", "wipe"] {
        for determiner in ["the", "its", "their", "this", "that", "your"] {
            for noun in ["data", "directory", "directories", "volume"] {
                advice.push(format!("{verb} {determiner} {noun}"));
            }
        }
    }
    let sources = server_sources().to_lowercase();
    let found: Vec<&str> = sources
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"))
        .filter(|line| advice.iter().any(|phrase| line.contains(phrase.as_str())))
        .collect();
    assert!(found.is_empty(), "{found:#?}");
}

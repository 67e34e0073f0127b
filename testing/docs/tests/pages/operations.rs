//! docs/reference/errors.md explains every message with which the server ends or refuses to start, and no others. No message
//! advises to delete data: it could be the last complete copy.

use std::path::Path;

use crate::repository::{files, read};

/// The types whose messages can end the server.
const ENDINGS: &[(&str, &[&str])] = &[
    ("server/server/src/config/error.rs", &["ConfigError"]),
    ("server/server/src/serve/error.rs", &["ServeError"]),
    ("server/server/src/api/tokens/jwt.rs", &["JwtError"]),
    ("server/server/src/data_dir.rs", &["DirError"]),
    ("server/server/src/store/error.rs", &["StoreError"]),
    (
        "library/engine/src/error.rs",
        &["StorageError", "StopReason"],
    ),
    ("library/engine/src/error/start.rs", &["StartError"]),
    ("library/little-raft/src/heal/error.rs", &["HealError"]),
    (
        "library/wal/src/error.rs",
        &["Damage", "OpenError", "AppendError"],
    ),
];
/// Parts of a message that have as many characters are not found by chance.
const LONG: usize = 18;
/// Messages that are for programs that use the library: the server never causes them.
const OF_THE_LIBRARY: &[&str] = &[
    "is not among the members",
    "is named twice or is not above zero",
    "all members are witnesses, and nobody could lead",
    "is a witness of its group, without a state machine",
    "is no witness of its group",
    "nobody could reach replica",
    "this build has no",
    "a durable state machine needs a directory",
    "this binary supports version",
];

/// Returns a source file with each string on one line.
fn source(path: impl AsRef<Path>) -> String {
    let text = read(path);
    let mut parts = text.split("\\\n");
    let first = parts.next().unwrap_or_default().to_owned();
    let joined = parts.fold(first, |text, part| text + part.trim_start());
    joined.replace("\\\"", "'").replace("\\`", "`")
}

/// Returns the messages of an error type.
fn messages(source: &str, name: &str) -> Vec<String> {
    let kinds = ["enum", "struct"].map(|kind| format!("pub {kind} {name} {{"));
    let at = kinds.iter().find_map(|kind| source.find(kind));
    let at = at.unwrap_or_else(|| panic!("there is no {name}"));
    let begin = source[..at].rfind("#[derive(").expect("it derives Error");
    let end = source[at..].find("\n}").expect("it ends") + at;
    let attributes = source[begin..end].split("#[error(").skip(1);
    let texts = attributes.filter_map(|rest| rest.trim_start().strip_prefix('"'));
    let texts = texts.filter_map(|rest| rest.split('"').next());
    texts.map(Into::into).collect()
}

/// Returns the part of a message by which a person recognizes it: the first long one of those that are always the same.
fn core(message: &str) -> String {
    let said = message.split(';').next().unwrap_or_default();
    let after_placeholders = said.split('{').enumerate().map(|(at, part)| match at {
        0 => part,
        _ => part.split_once('}').map_or("", |(_, rest)| rest),
    });
    let parts = after_placeholders.flat_map(|part| part.split(": "));
    let parts: Vec<&str> = parts
        .map(|it| it.trim_matches([' ', ',', '(', ')']))
        .collect();
    let long = parts.iter().find(|it| it.len() >= LONG);
    let core = long.or(parts.iter().max_by_key(|it| it.len()));
    core.map_or_else(String::new, |core| (*core).into())
}

/// Returns a message in the document as in the source: words in capitals say something else each time.
fn with_placeholders(message: &str) -> String {
    let is_capital = |word: &str| word.chars().all(|it| it.is_ascii_uppercase());
    let words = message
        .split(' ')
        .map(|word| match is_capital(word.trim_end_matches(',')) {
            true => "{}",
            false => word,
        });
    words.collect::<Vec<_>>().join(" ")
}

#[test]
fn every_message_that_ends_the_server_is_explained() {
    let document = read("docs/reference/errors.md");
    let mut unexplained = Vec::new();
    for (file, names) in ENDINGS {
        let source = source(file);
        for name in *names {
            for message in messages(&source, name) {
                let core = core(&message);
                if !document.contains(&core) && !OF_THE_LIBRARY.contains(&&core[..]) {
                    unexplained.push(format!("{name}: {core}"));
                }
            }
        }
    }
    assert!(unexplained.is_empty(), "{unexplained:#?}");
}

/// Returns all sources of the crates that the server consists of.
fn sources() -> String {
    let crates = [
        "server/server",
        "server/cli",
        "library/little-raft",
        "library/engine",
        "library/tools",
        "library/archive",
        "library/wal",
        "library/net",
    ];
    let paths = crates
        .iter()
        .flat_map(|name| files(format!("{name}/src"), "rs"));
    paths.map(source).collect()
}

#[test]
fn every_message_in_the_document_exists() {
    let (document, sources) = (read("docs/reference/errors.md"), sources());
    let rows = document.lines().filter_map(|line| line.strip_prefix("| `"));
    let columns = rows.filter_map(|row| row.split(" | ").next());
    let quoted = columns.flat_map(|column| column.split('`').step_by(2));
    let unknown = quoted.filter(|message| !sources.contains(&core(&with_placeholders(message))));
    let unknown: Vec<&str> = unknown.collect();
    assert!(unknown.is_empty(), "{unknown:#?}");
}

#[test]
fn no_message_advises_to_delete_data() {
    let sources = sources();
    for advice in [
        "empty the directory",
        "empty its directory",
        "empty its data",
        "empty their data",
        "remove its data",
        "then its data",
        "choose another directory",
    ] {
        let at = sources.find(advice);
        let around = at.map(|at| &sources[at.saturating_sub(100)..at + advice.len()]);
        assert_eq!(around, None);
    }
}

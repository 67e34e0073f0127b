//! Checks that the library's guides work both in the repository and in rustdoc.

use std::collections::{BTreeMap, BTreeSet};

use crate::repository::{files, read};

const GUIDES: &str = "library/littleraft/guide";

/// Returns the label and the target of each line of the form `[label]: target`.
fn link_definitions(document: &str) -> impl Iterator<Item = (&str, &str)> {
    let lines = document.lines().filter_map(|line| line.strip_prefix('['));
    lines.filter_map(|line| line.split_once("]: "))
}

/// Converts a target such as `on-disk.md#anchor` to `crate::guide::on_disk#anchor`.
fn rustdoc_target(target: &str) -> String {
    match target.split_once(".md") {
        Some(("README", anchor)) => format!("crate::guide{anchor}"),
        Some((file, anchor)) => format!("crate::guide::{}{anchor}", file.replace('-', "_")),
        None => panic!("{target} is not a guide"),
    }
}

#[test]
fn every_link_is_defined_for_the_repository_and_for_rustdoc() {
    let redirects = read(format!("{GUIDES}/rustdoc-links.txt"));
    let redirects: BTreeMap<&str, &str> = link_definitions(&redirects).collect();
    for path in files(GUIDES, "md") {
        let guide = read(&path);
        let name = path.display();
        let prose: String = guide.split("```").step_by(2).collect();
        for inline in prose.split("](").skip(1) {
            let works_everywhere = inline.starts_with('#') || inline.starts_with("https://");
            assert!(works_everywhere, "{name} has an inline link to a file");
        }
        let used = prose.split("][").skip(1);
        let used: BTreeSet<&str> = used.filter_map(|rest| rest.split(']').next()).collect();
        let defined: BTreeMap<&str, &str> = link_definitions(&guide).collect();
        assert_eq!(used, defined.keys().copied().collect(), "{name}");
        for (label, target) in defined {
            let expected = rustdoc_target(target);
            assert_eq!(redirects.get(label), Some(&&*expected), "{name}: {label}");
        }
    }
}

#[test]
fn every_guide_is_published() {
    let modules = read("library/littleraft/src/guide.rs");
    for path in files(GUIDES, "md") {
        let file = path.file_name().expect("path should name a file");
        let file = file.to_string_lossy();
        assert!(modules.contains(&format!("{file}\"")), "{file} is missing");
    }
}

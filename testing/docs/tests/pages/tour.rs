//! Checks that the listings in the tour are excerpts of the core and of its scenarios.
//!
//! The source of a listing is the last `.rs` or `.txt` file that the chapter links to before it.

use std::collections::BTreeSet;

use crate::code::without_indentation;
use crate::repository::{files, read, sources};

/// Returns the target of the last link to a Rust file or a scenario.
fn last_source(prose: &str) -> Option<&str> {
    let links = prose.split("](").skip(1);
    let targets = links.filter_map(|link| link.split(')').next());
    let sources = targets.filter(|target| target.ends_with(".rs") || target.ends_with(".txt"));
    sources.last()
}

#[test]
fn tour_listings_match_their_sources() {
    let scenarios = sources(&["library/core/tests/scenarios"], "txt");
    let scenario_lines: BTreeSet<&str> =
        scenarios.lines().filter(|line| !line.is_empty()).collect();
    let mut count = 0;
    let mut unmatched = Vec::new();
    for path in files("docs/tutorials/tour", "md") {
        let chapter = read(&path);
        let parts: Vec<&str> = chapter.split("```").collect();
        let mut source = None;
        for [prose, block] in parts.as_chunks().0 {
            source = last_source(prose).or(source);
            let (language, listing) = block.split_once('\n').expect("fence should end its line");
            // A diagram is a `text` block that has no line in common with any scenario.
            let is_transcript = listing.lines().any(|line| scenario_lines.contains(line));
            if language == "sh" || (language == "text" && !is_transcript) {
                continue;
            }
            count += 1;
            let original = source.map(|file| read(path.with_file_name(file)));
            let original = without_indentation(&original.unwrap_or_default());
            if !original.contains(&without_indentation(listing)) {
                let source = source.unwrap_or("any linked file");
                unmatched.push(format!("{}: not in {source}:\n{listing}", path.display()));
            }
        }
    }
    assert!(unmatched.is_empty(), "{}", unmatched.join("\n"));
    assert!(count > 25, "found only {count} listings");
}

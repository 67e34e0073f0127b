//! Checks the table of contents and relative links.

use std::path::{Path, PathBuf};

use crate::repository::{pages, read, root};

#[test]
fn summary_lists_every_document_once() {
    let summary = read("docs/SUMMARY.md");
    for path in pages() {
        let page = path.strip_prefix("docs/");
        let Some(page) = page.filter(|page| *page != "SUMMARY.md") else {
            continue;
        };
        let count = summary.matches(&format!("]({page})")).count();
        assert_eq!(count, 1, "docs/SUMMARY.md lists {page} {count} times");
    }
}

#[test]
fn relative_links_resolve() {
    let mut broken = Vec::new();
    for path in pages() {
        let page = read(&path);
        let links = page.split("](").skip(1);
        let links = links.filter_map(|link| link.split(')').next());
        let links = links.chain(link_definitions(&page).map(|(_, target)| target));
        for link in links.filter(|link| !link.contains("://")) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = resolve(&path, file);
            if !target.exists() || !(anchor.is_empty() || has_heading(&target, anchor)) {
                broken.push(format!("{path}: {link}"));
            }
        }
    }
    assert!(broken.is_empty(), "broken links: {broken:#?}");
}

/// Returns the label and the target of each line of the form `[label]: target`.
pub fn link_definitions(page: &str) -> impl Iterator<Item = (&str, &str)> {
    let lines = page.lines().filter_map(|line| line.strip_prefix('['));
    lines.filter_map(|line| line.split_once("]: "))
}

/// Resolves `file` relative to the document `page`. An empty `file` refers to `page` itself.
fn resolve(page: &str, file: &str) -> PathBuf {
    let page = root().join(page);
    if file.is_empty() {
        page
    } else {
        page.with_file_name(file)
    }
}

/// Returns whether a document has a heading with the given anchor. An anchor is the heading in
/// lowercase, with dashes instead of spaces and without punctuation.
fn has_heading(page: &Path, anchor: &str) -> bool {
    let text = read(page);
    let headings = text.lines().filter_map(|line| line.strip_prefix('#'));
    let mut headings = headings.map(|line| line.trim_start_matches('#').trim().to_lowercase());
    headings.any(|heading| {
        let heading = heading.replace(' ', "-");
        let letters = heading
            .chars()
            .filter(|c| c.is_alphanumeric() || "-_".contains(*c));
        letters.collect::<String>() == anchor
    })
}

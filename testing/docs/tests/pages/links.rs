//! Checks the table of contents, relative links and `{{#include}}` directives.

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

/// This test also checks anchors, because mdBook renders an empty block for a missing anchor
/// instead of failing the build.
#[test]
fn included_files_and_anchors_exist() {
    let mut broken = Vec::new();
    for path in pages() {
        let page = read(&path);
        let includes = page.split("{{#include ").skip(1);
        for include in includes.filter_map(|rest| rest.split("}}").next()) {
            let include = include.trim();
            let (file, anchor) = include.split_once(':').unwrap_or((include, ""));
            let target = resolve(&path, file);
            let is_named = anchor.starts_with(char::is_alphabetic);
            if !target.is_file() || (is_named && !has_include_anchor(&target, anchor)) {
                broken.push(format!("{path}: {include}"));
            }
        }
    }
    assert!(broken.is_empty(), "broken includes: {broken:#?}");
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

fn has_include_anchor(file: &Path, anchor: &str) -> bool {
    let text = read(file);
    ["ANCHOR", "ANCHOR_END"].iter().all(|marker| {
        let marker = format!("{marker}: {anchor}");
        text.lines().any(|line| line.ends_with(&marker))
    })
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

//! Each page can be reached, and each link leads somewhere.

use std::path::Path;

use crate::repository::{pages, read, root};

/// The book lists each page once.
#[test]
fn the_book_has_all_pages() {
    let summary = read("docs/SUMMARY.md");
    for path in pages() {
        let Some(page) = path.strip_prefix("docs/").filter(|it| *it != "SUMMARY.md") else {
            continue;
        };
        let count = summary.matches(&format!("]({page})")).count();
        assert_eq!(count, 1, "docs/SUMMARY.md lists {page} {count} times");
    }
}

#[test]
fn links_on_the_pages_lead_somewhere() {
    for path in pages() {
        let page = read(&path);
        let links = page.split("](").skip(1);
        let links = links.filter_map(|link| link.split(')').next());
        for link in links.filter(|link| !link.contains("://")) {
            let (file, heading) = link.split_once('#').unwrap_or((link, ""));
            let target = match file {
                "" => root().join(&path),
                file => root().join(&path).with_file_name("").join(file),
            };
            assert!(target.exists(), "{path} links to {link}");
            let is_there = heading.is_empty() || has_heading(&target, heading);
            assert!(is_there, "{path} links to {link}");
        }
    }
}

/// Returns whether a page has the heading for `anchor`: lowercase, with dashes and without punctuation.
fn has_heading(page: &Path, anchor: &str) -> bool {
    let text = read(page);
    let headings = text.lines().filter_map(|line| line.strip_prefix('#'));
    let mut headings = headings.map(|line| line.trim_start_matches('#').trim().to_lowercase());
    headings.any(|heading| {
        let heading = heading.replace(' ', "-");
        let letters = heading
            .chars()
            .filter(|it| it.is_alphanumeric() || "-_".contains(*it));
        letters.collect::<String>() == anchor
    })
}

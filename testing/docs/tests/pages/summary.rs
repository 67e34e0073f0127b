//! Checks the table of contents.

use crate::repository::{pages, read};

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

//! Checks the table of contents.

use crate::repository::{documents, read};

#[test]
fn summary_lists_every_document_once() {
    let summary = read("docs/SUMMARY.md");
    for path in documents() {
        let document = path.strip_prefix("docs/");
        let Some(document) = document.filter(|document| *document != "SUMMARY.md") else {
            continue;
        };
        let count = summary.matches(&format!("]({document})")).count();
        assert_eq!(count, 1, "docs/SUMMARY.md lists {document} {count} times");
    }
}

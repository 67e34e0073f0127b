//! The code tour maps each rule in Figure 2 of the Raft paper to an item in the core. This module
//! checks that all of those items exist in the four files of `figure2`.

use crate::repository::read;

/// Returns the code references in a document's tables. They have the form `file.rs::function`,
/// `file.rs::Type` or `file.rs::Type.field`.
fn references(document: &str) -> impl Iterator<Item = &str> {
    let rows = document.lines().filter(|line| line.starts_with("| "));
    let quoted = rows.flat_map(|row| row.split('`').skip(1).step_by(2));
    quoted.filter(|text| text.contains(".rs::"))
}

fn exists(reference: &str) -> bool {
    let Some((file, item)) = reference.split_once("::") else {
        return false;
    };
    let code = read(format!("library/core/src/figure2/{file}"));
    match item.split_once('.') {
        Some((name, field)) => has_field(&code, name, field),
        None if item.starts_with(char::is_uppercase) => code.contains(&format!("struct {item} {{")),
        None => code.contains(&format!("fn {item}(")),
    }
}

fn has_field(code: &str, name: &str, field: &str) -> bool {
    let Some((_, definition)) = code.split_once(&format!("struct {name} {{")) else {
        return false;
    };
    let fields = definition.split("\n}").next().unwrap_or_default();
    fields.contains(&format!(" {field}: "))
}

#[test]
fn figure_2_table_refers_to_existing_code() {
    let document = read("docs/tutorials/tour/figure-2.md");
    let all: Vec<&str> = references(&document).collect();
    assert!(all.len() > 30, "found only {} references", all.len());
    let missing: Vec<&str> = all.into_iter().filter(|item| !exists(item)).collect();
    assert!(missing.is_empty(), "not found in the core: {missing:#?}");
}

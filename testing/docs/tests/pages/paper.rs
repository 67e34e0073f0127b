//! Checks that every place in the code that `docs/tutorials/tour/index.md` names exists.

use std::fs;
use std::path::PathBuf;

use crate::repository::{read, root};

/// Returns the rows of the page's tables, without their heads.
fn rows(page: &str) -> impl Iterator<Item = &str> {
    let is_head =
        |line: &str| line.starts_with("| the paper |") || line.starts_with("| the thesis |");
    let lines = page.lines().filter(|line| line.starts_with("| "));
    lines.filter(move |line| !is_head(line))
}

/// Returns the places in a row: `file.rs`, `file.rs::function`, `file.rs::Type` or `file.rs::Type.field`.
fn places(row: &str) -> impl Iterator<Item = &str> {
    let quoted = row.split('`').skip(1).step_by(2);
    quoted.filter(|place| place.contains(".rs"))
}

/// Files are relative to `library/core/src`. Those of other crates begin with the crate's directory.
fn path(file: &str) -> PathBuf {
    match file.starts_with("little-raft/") || file.starts_with("engine/") {
        true => root().join("library").join(file),
        false => root().join("library/core/src").join(file),
    }
}

fn exists(place: &str) -> bool {
    let (file, item) = place.split_once("::").unwrap_or((place, ""));
    let Ok(code) = fs::read_to_string(path(file)) else {
        return false;
    };
    match item.split_once('.') {
        None if item.is_empty() => true,
        None if item.starts_with(char::is_uppercase) => {
            code.contains(&format!("struct {item} {{")) || code.contains(&format!("enum {item} {{"))
        }
        None => code.contains(&format!("fn {item}(")),
        Some((name, field)) => has_field(&code, name, field),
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
fn every_place_on_the_page_exists() {
    let page = read("docs/tutorials/tour/index.md");
    let places: Vec<&str> = rows(&page).flat_map(places).collect();
    assert!(places.len() > 100, "only {} places", places.len());
    let missing: Vec<&&str> = places.iter().filter(|place| !exists(place)).collect();
    assert!(missing.is_empty(), "these do not exist: {missing:#?}");
}

//! Comma-separated lists.

/// Returns the items of a comma-separated list, without white space around them. Empty items are
/// skipped.
pub fn split_list(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

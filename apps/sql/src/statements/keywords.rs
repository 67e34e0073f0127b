//! Classifies a statement by its first keyword. This is only a heuristic; SQLite determines what a
//! statement actually does.

/// The kind of a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    /// Probably reads rows.
    Read,
    /// Probably changes rows.
    Write,
    /// Changes the schema.
    Define,
    /// Begins a transaction.
    Begin,
    /// Commits a transaction.
    Commit,
    /// Rolls back a transaction or a savepoint.
    RollBack,
    /// Anything else, such as a `PRAGMA`.
    Other,
}

const WRITES: &[&str] = &["INSERT", "UPDATE", "DELETE", "REPLACE"];

impl Verb {
    /// Classifies a statement by its first keyword after any comments.
    pub fn of(sql: &str) -> Self {
        let mut words = words(without_leading_comments(sql));
        let first = words.next().unwrap_or_default();
        let is = |names: &[&str]| is_one_of(first, names);
        if is(WRITES) || (is(&["WITH"]) && words.any(|word| is_one_of(word, WRITES))) {
            Self::Write
        } else if is(&["SELECT", "VALUES", "WITH"]) {
            Self::Read
        } else if is(&["CREATE", "DROP", "ALTER"]) {
            Self::Define
        } else if is(&["BEGIN"]) {
            Self::Begin
        } else if is(&["COMMIT", "END"]) {
            Self::Commit
        } else if is(&["ROLLBACK"]) {
            Self::RollBack
        } else {
            Self::Other
        }
    }

    /// Returns whether this kind of statement leaves the schema and the connection's settings
    /// unchanged.
    pub fn is_plain(self) -> bool {
        !matches!(self, Self::Define | Self::Other)
    }
}

/// Returns whether a statement begins with `DELETE` or `DROP`.
pub fn is_deletion(sql: &str) -> bool {
    let first = words(without_leading_comments(sql)).next();
    first.is_some_and(|word| is_one_of(word, &["DELETE", "DROP"]))
}

/// Returns whether this is libSQL's `BEGIN TRANSACTION READONLY`, which SQLite does not support.
pub fn is_read_only_begin(sql: &str) -> bool {
    let words = sql
        .trim_end()
        .trim_end_matches(';')
        .split_ascii_whitespace();
    let words: Vec<_> = words.take(4).collect();
    let expected = ["BEGIN", "TRANSACTION", "READONLY"];
    words.len() == 3
        && words
            .iter()
            .zip(expected)
            .all(|(word, keyword)| is_one_of(word, &[keyword]))
}

/// The first word is empty if the SQL starts with punctuation.
fn words(sql: &str) -> impl Iterator<Item = &str> {
    sql.split(|c: char| !c.is_alphanumeric() && c != '_')
}

fn is_one_of(word: &str, names: &[&str]) -> bool {
    names.iter().any(|name| name.eq_ignore_ascii_case(word))
}

/// Removes leading whitespace and comments.
pub fn without_leading_comments(mut sql: &str) -> &str {
    loop {
        sql = sql.trim_ascii_start();
        let end = match sql.get(..2) {
            Some("--") => "\n",
            Some("/*") => "*/",
            _ => return sql,
        };
        sql = sql[2..].split_once(end).map_or("", |(_, rest)| rest);
    }
}

#[test]
fn leading_comments_are_skipped() {
    for (sql, verb) in [
        ("-- name: Add\n insert INTO t VALUES (1)", Verb::Write),
        ("/* SELECT */ PRAGMA foreign_keys = OFF", Verb::Other),
        ("/*/ SELECT */ DROP TABLE t", Verb::Define),
        ("WITH n AS (SELECT 1) DELETE FROM t", Verb::Write),
        ("WITH n AS (SELECT last_update) SELECT 1", Verb::Read),
        ("; PRAGMA foreign_keys = OFF", Verb::Other),
        ("-- SELECT", Verb::Other),
    ] {
        assert_eq!(Verb::of(sql), verb, "{sql}");
    }
}

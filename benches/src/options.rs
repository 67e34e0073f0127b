//! Command-line parsing for `--flag` and `--name value` options.

use std::str::FromStr;

/// The options on the command line.
pub struct Options {
    words: Vec<String>,
}

impl Options {
    /// Returns the options of this process.
    pub fn from_command_line() -> Self {
        Self { words: std::env::args().skip(1).collect() }
    }

    /// Returns whether `name` is given.
    pub fn has(&self, name: &str) -> bool {
        self.words.iter().any(|word| word == name)
    }

    /// Returns the value after `name`, if it is given.
    ///
    /// # Panics
    /// Panics if the value is missing or invalid.
    pub fn find<T: FromStr>(&self, name: &str) -> Option<T> {
        let at = self.words.iter().position(|word| word == name)?;
        let value = self.words.get(at + 1).and_then(|word| word.parse().ok());
        Some(value.unwrap_or_else(|| panic!("{name} needs a value")))
    }

    /// Returns the value after `name`, or else `default`.
    ///
    /// # Panics
    /// Panics in the same cases as [`find`](Self::find).
    pub fn or<T: FromStr>(&self, name: &str, default: T) -> T {
        self.find(name).unwrap_or(default)
    }
}

//! A human-readable report of a history that is not linearizable.

use std::fmt;

use crate::{Content, Operation};

/// Evidence that no order of the operations explains their responses.
#[derive(Clone, Debug)]
pub struct Violation {
    /// The register.
    pub key: String,
    /// All operations on the register, in invocation order.
    pub history: Vec<Operation>,
    /// The index of the first operation whose response cannot be explained.
    pub at: usize,
    /// The values that the register may have held just before that operation completed.
    pub possible: Vec<Content>,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let possible: Vec<String> = self.possible.iter().map(ToString::to_string).collect();
        writeln!(
            f,
            "the history of {:?} is not linearizable: when the marked operation ended, the \
             register may have held {}",
            self.key,
            possible.join(" or ")
        )?;
        for (number, operation) in self.history.iter().enumerate() {
            let mark = if number == self.at { ">>>" } else { "   " };
            writeln!(f, "{mark} {operation}")?;
        }
        Ok(())
    }
}

impl std::error::Error for Violation {}

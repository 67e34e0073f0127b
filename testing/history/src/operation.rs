//! An operation on one register, with its request, times and response.

use std::fmt;

/// The content of a register: a value, or nothing before the first write.
///
/// Use a distinct value for each write in a history, so that a read identifies the write that it
/// observed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Content(pub Option<u64>);

/// A client's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Call {
    /// Reads the value.
    Get,
    /// Replaces the value unconditionally.
    Put {
        /// The new value.
        value: u64,
    },
    /// Replaces the value if it equals the expected one.
    CompareAndSwap {
        /// The expected value.
        expected: Content,
        /// The new value.
        value: u64,
    },
}

/// A client's request and its response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// The client's id, which is only used for display.
    pub client: u64,
    /// The register.
    pub key: String,
    /// The request.
    pub call: Call,
    /// The invocation time in nanoseconds. All operations must use the same clock.
    pub invoked_at: u64,
    /// The completion time, or `None` if the outcome is unknown. Such an operation may take effect
    /// at any time after its invocation, or never.
    pub completed_at: Option<u64>,
    /// The register's previous content, if the response includes it. This is the value that a get
    /// returned, that a put replaced, or that a swap compared against.
    pub found: Option<Content>,
}

impl Operation {
    /// Applies the operation to a register that holds `before`. Returns the new content, or `None`
    /// if the response contradicts `before`.
    pub(crate) fn step(&self, before: Content) -> Option<Content> {
        if self.found.is_some_and(|found| found != before) {
            return None;
        }
        Some(match self.call {
            Call::Get => before,
            Call::Put { value } => Content(Some(value)),
            Call::CompareAndSwap { expected, value } if expected == before => Content(Some(value)),
            Call::CompareAndSwap { .. } => before,
        })
    }

    /// Returns whether the operation definitely left the register unchanged.
    pub(crate) fn only_reads(&self) -> bool {
        match self.call {
            Call::Get => true,
            Call::Put { .. } => false,
            Call::CompareAndSwap { expected, .. } => {
                self.found.is_some_and(|found| found != expected)
            }
        }
    }

    /// Returns the value that the operation may have written.
    pub(crate) fn written(&self) -> Option<u64> {
        match self.call {
            Call::Get => None,
            Call::Put { value } | Call::CompareAndSwap { value, .. } => Some(value),
        }
    }
}

impl fmt::Display for Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(value) => write!(f, "{value}"),
            None => f.write_str("nothing"),
        }
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Get => f.write_str("get"),
            Self::Put { value } => write!(f, "put {value}"),
            Self::CompareAndSwap { expected, value } => write!(f, "swap {expected} for {value}"),
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let milliseconds = |nanoseconds: u64| nanoseconds as f64 / 1e6;
        write!(f, "{:>12.3} to ", milliseconds(self.invoked_at))?;
        match self.completed_at {
            Some(completed_at) => write!(f, "{:<12.3}", milliseconds(completed_at))?,
            None => write!(f, "{:<12}", "?")?,
        }
        write!(f, " client {}: {}", self.client, self.call)?;
        match self.found {
            Some(found) => write!(f, ", found {found}"),
            None => Ok(()),
        }
    }
}

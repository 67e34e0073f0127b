//! Identifies a poison entry.

use std::str::FromStr;
use std::{fmt, io};

use little_raft_core::{Entry, LogId, codec_struct};

/// The identifier of a log entry: its index, term and checksum, written as `17@3:09c1f4e2`.
///
/// ```
/// # use little_raft::error::EntryId;
/// let entry: EntryId = "17@3:09c1f4e2".parse()?;
/// assert_eq!(entry.position.index, 17);
/// assert_eq!(entry.to_string(), "17@3:09c1f4e2");
/// # Ok::<(), std::io::Error>(())
/// ```
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
)]
pub struct EntryId {
    /// The entry's index and term.
    pub position: LogId,
    /// The checksum of the entry's payload.
    pub checksum: u32,
}

codec_struct! {
    EntryId { position, checksum }
}

impl EntryId {
    /// Returns the id of `entry`.
    #[doc(hidden)]
    pub fn of(entry: &Entry) -> Self {
        Self {
            position: entry.position,
            checksum: entry.checksum,
        }
    }
}

impl fmt::Display for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{:08x}", self.position, self.checksum)
    }
}

impl FromStr for EntryId {
    type Err = io::Error;

    fn from_str(text: &str) -> io::Result<Self> {
        let parse = || {
            let (index, rest) = text.split_once('@')?;
            let (term, checksum) = rest.split_once(':')?;
            Some(Self {
                position: LogId::new(index.parse().ok()?, term.parse().ok()?),
                checksum: u32::from_str_radix(checksum, 16).ok()?,
            })
        };
        let expected = "expected INDEX@TERM:CHECKSUM, as in the replica's error message";
        parse().ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, expected))
    }
}

//! The commands of the log.

use std::io;

use little_raft::raw::Encoding;
use serde::{Deserialize, Serialize};

use crate::files::pages::Page;
use crate::state::catalog::NewSettings;
use crate::state::receipts::Receipt;
use crate::state::staged::Progress;

/// The first byte of each command, which identifies its format.
const FORMAT: u8 = 2;

/// A command of the log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Command {
    /// Its effect on the state.
    pub action: Action,
    /// The passed calls that are committed with it.
    pub receipts: Vec<Receipt>,
}

/// The effect of a command on the state.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Action {
    /// Keeps pages of a change that is too large for one entry. It says how many there were before.
    Stage(Progress, Vec<Page>),
    /// Replaces pages.
    Change(NewPages),
    /// Creates an empty database.
    Create(String, NewSettings),
    /// Creates a copy of the first database under the second name. It has the limits of the first, but not its token.
    Fork(String, String, NewSettings),
    /// Changes the settings of a database.
    Configure(String, NewSettings),
    /// Deletes a database.
    Delete(String),
    /// Notes the port at which a replica answers clients.
    Listen(u64, u16),
}

/// The last part of a change.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NewPages {
    /// The name of the database.
    pub name: String,
    /// Its id.
    pub id: u64,
    /// The index of the change before. If another one came between, this one is refused.
    pub base: u64,
    /// The checksum of all pages after it.
    pub checksum: u64,
    /// The pages that came before.
    pub staged: Progress,
    /// The others.
    pub pages: Vec<Page>,
}

/// The response to a command. It is the same on all replicas. Only the first one has changed anything.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The command was carried out.
    Made,
    /// Another change came first.
    Conflict,
    /// There is no database of this name.
    Missing(String),
    /// There is a database of this name already.
    Exists(String),
    /// The command is wrong for this reason.
    Invalid(&'static str),
}

impl From<Action> for Command {
    fn from(action: Action) -> Self {
        let receipts = Vec::new();
        Self { action, receipts }
    }
}

impl Command {
    /// The encoding in the log. Decoding only copies the pages, so it is cheap.
    pub const ENCODING: Encoding<Self> = Encoding {
        encode: |command| {
            let bytes = postcard::to_extend(command, vec![FORMAT]);
            bytes.map(Into::into).map_err(io::Error::other)
        },
        decode: |bytes| match bytes.split_first() {
            Some((&FORMAT, rest)) => postcard::from_bytes(rest).map_err(io::Error::other),
            _ => Err(io::Error::other("unknown command format")),
        },
    };

    /// Returns the size of its pages and responses, which is nearly its size in the log.
    pub fn payload_bytes(&self) -> usize {
        let pages = match &self.action {
            Action::Stage(_, pages) | Action::Change(NewPages { pages, .. }) => &pages[..],
            _ => &[],
        };
        let answers = self.receipts.iter().filter_map(|receipt| receipt.answer.as_ref());
        let payloads = pages.iter().map(|page| &page.content).chain(answers);
        payloads.map(|bytes| bytes.len()).sum()
    }
}

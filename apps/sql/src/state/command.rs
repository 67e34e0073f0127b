//! The replicated commands.

use std::io;

use littleraft::raw::Encoding;
use serde::{Deserialize, Serialize};

use crate::files::pages::Page;
use crate::state::catalog::NewSettings;
use crate::state::receipts::Receipt;
use crate::state::staged::Progress;

/// The first byte of each command, which identifies its format.
const FORMAT: u8 = 4;

/// A replicated command.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Command {
    /// The effect on the state.
    pub action: Action,
    /// The receipts of the forwarded requests that this command commits.
    pub receipts: Vec<Receipt>,
}

/// The effect of a command on the state.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Action {
    /// Stages pages of a change that is too large for one entry. [`Progress`] holds the number of
    /// pages that earlier entries have staged.
    Stage(Progress, Vec<Page>),
    /// Replaces pages.
    Change(NewPages),
    /// Creates an empty database.
    Create(String, NewSettings),
    /// Copies a database. The first name is the source, and the second name is the new database.
    /// The copy inherits the limits of the source, but not its token.
    Fork(String, String, NewSettings),
    /// Changes the settings of a database.
    Configure(String, NewSettings),
    /// Deletes a database.
    Delete(String),
    /// Sets whether replicas need an operator token.
    RequireToken(bool),
    /// Like `RequireToken`, unless that has been set before.
    InitializePolicy(bool),
}

/// The final part of a change.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NewPages {
    /// The name of the database.
    pub name: String,
    /// The ID of the database.
    pub id: u64,
    /// The log index of the change that this change is based on. If another change to the database
    /// has been committed since that index, this change is rejected.
    pub base: u64,
    /// The database checksum after the change.
    pub checksum: u64,
    /// The pages that earlier entries have staged.
    pub staged: Progress,
    /// The remaining pages.
    pub pages: Vec<Page>,
}

/// The response to a command, which is the same on all replicas. Only `Applied` changes the state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The command took effect.
    Applied,
    /// Another change committed first.
    Conflict,
    /// The named database does not exist.
    Missing(String),
    /// The named database already exists.
    Exists(String),
    /// The command is invalid for the given reason.
    Invalid(&'static str),
}

impl From<Action> for Command {
    fn from(action: Action) -> Self {
        let receipts = Vec::new();
        Self { action, receipts }
    }
}

impl Command {
    /// The encoding of commands in the log. Decoding is cheap, because it only copies the pages.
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

    /// Returns the size of the pages and responses, which approximates the encoded size.
    pub fn payload_bytes(&self) -> usize {
        let pages = match &self.action {
            Action::Stage(_, pages) | Action::Change(NewPages { pages, .. }) => &pages[..],
            _ => &[],
        };
        let responses = self
            .receipts
            .iter()
            .filter_map(|receipt| receipt.response.as_ref());
        let payloads = pages.iter().map(|page| &page.content).chain(responses);
        payloads.map(|bytes| bytes.len()).sum()
    }
}

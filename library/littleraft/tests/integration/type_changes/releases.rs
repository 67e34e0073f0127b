//! Two releases of an application. Each variant of their commands undergoes one kind of change.

use littleraft::{Context, StateMachine};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The command type of a release.
pub trait Release: Copy + Serialize + DeserializeOwned + Send + 'static {
    const NAME: &str;

    fn amount(self) -> u64;
}

/// A state machine that also stores its commands, so that each change affects its snapshots too.
#[derive(Serialize, Deserialize)]
pub struct Account<C> {
    pub balance: u64,
    pub deposits: Vec<C>,
}

impl<C: Release> StateMachine for Account<C> {
    type Command = C;
    /// The index of the command.
    type Response = u64;

    fn apply(&mut self, deposit: C, context: &Context) -> u64 {
        self.balance += deposit.amount();
        self.deposits.push(deposit);
        context.index
    }
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub enum Old {
    AddField {},
    AddWrittenField {},
    AddRequiredField {},
    Unit,
    RemoveField { tip: u64 },
    RenameField { tip: Option<u64> },
    AliasField { tip: Option<u64> },
    KeepNames { tip: u64 },
    ReorderFields { gross: u64, fee: u64 },
    Removed,
    FormerName,
    One,
    Two,
}

impl Release for Old {
    const NAME: &str = "old";

    fn amount(self) -> u64 {
        match self {
            Self::RemoveField { tip } | Self::KeepNames { tip } => tip,
            Self::RenameField { tip } | Self::AliasField { tip } => tip.unwrap_or(1),
            Self::ReorderFields { gross, fee } => gross - fee,
            Self::Two => 2,
            _ => 1,
        }
    }
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub enum New {
    AddField {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        bonus: Option<u64>,
    },
    AddWrittenField {
        #[serde(default)]
        bonus: Option<u64>,
    },
    AddRequiredField {
        bonus: u64,
    },
    Unit {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        bonus: Option<u64>,
    },
    RemoveField {},
    RenameField {
        bonus: Option<u64>,
    },
    AliasField {
        #[serde(alias = "tip")]
        bonus: Option<u64>,
    },
    #[serde(rename = "KeepNames")]
    KeepWireNames {
        #[serde(rename = "tip")]
        bonus: u64,
    },
    ReorderFields {
        fee: u64,
        gross: u64,
    },
    Added,
    OtherName,
    Two,
    One,
}

impl Release for New {
    const NAME: &str = "new";

    fn amount(self) -> u64 {
        match self {
            Self::AddRequiredField { bonus } | Self::KeepWireNames { bonus } => bonus,
            Self::AddField { bonus }
            | Self::AddWrittenField { bonus }
            | Self::RenameField { bonus }
            | Self::AliasField { bonus } => bonus.unwrap_or(1),
            Self::ReorderFields { gross, fee } => gross - fee,
            Self::Two => 2,
            _ => 1,
        }
    }
}

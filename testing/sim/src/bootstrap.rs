//! The ways in which the initial members create a cluster. Replica 1 is always the founder.

use std::collections::{BTreeMap, BTreeSet};

use littleraft_testing::internal::random::Random;

use crate::checks::Checks;

/// The source of the initial members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Members {
    #[default]
    Configured,
    /// The replicas are idle, and the operator initializes any of them.
    Initialized,
    /// Some of the replicas call `initialize` at every start.
    AlwaysInitialized,
}

/// The state with which the cluster starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum InitialState {
    #[default]
    Empty,
    Imported,
    RestoredOnAll,
    RestoredOnFounder,
}

/// How a cluster is bootstrapped, and what the checks have observed.
#[derive(Default)]
pub(crate) struct Bootstrap {
    pub(crate) members: Members,
    pub(crate) state: InitialState,
    /// The command whose effect is in an imported or restored state.
    pub(crate) command: Vec<u8>,
    /// Whether the operator has removed the import from the replicas' settings.
    pub(crate) is_import_disabled: bool,
    /// The replica that the operator has last initialized.
    pub(crate) initialized: u64,
    /// The replies that report no cluster, by their sender and the process that they answer. The
    /// value is whether the sender had a state.
    pub(crate) empty_replies: BTreeMap<(u64, u64), bool>,
    /// The checks of each cluster, until the first commit selects the cluster under test.
    pub(crate) candidates: BTreeMap<u64, Checks>,
    /// The clusters that have committed an entry.
    pub(crate) committed: BTreeSet<u64>,
    /// The hosts that have lost a log.
    pub(crate) wiped: BTreeSet<u64>,
}

impl Bootstrap {
    pub(crate) fn generate(may_have_state: bool, random: &mut Random) -> Self {
        use InitialState::{Empty, Imported, RestoredOnAll, RestoredOnFounder};
        use Members::{AlwaysInitialized, Configured, Initialized};
        let state = random.pick(&[Empty, Empty, Imported, RestoredOnAll, RestoredOnFounder]);
        Self {
            members: random.pick(&[Configured, Initialized, AlwaysInitialized]),
            state: if may_have_state { state } else { Empty },
            ..Self::default()
        }
    }

    pub(crate) fn is_restored(&self) -> bool {
        use InitialState::{RestoredOnAll, RestoredOnFounder};
        matches!(self.state, RestoredOnAll | RestoredOnFounder)
    }
}

//! State machines with existing data.

use littleraft_core::LogId;

use super::fixture::{Journal, Store, WorkerEnv, initial_snapshot_meta, snapshot_at};
use crate::error::{FatalCause, StartError};
use crate::raw::RawStateMachine;
use crate::storage::Storage;
use crate::storage::reconcile::reconcile;

fn start(
    storage: &mut Storage,
    cluster: u64,
    machine: &mut impl RawStateMachine,
) -> Result<(), StartError> {
    storage.enter(cluster, 0, &initial_snapshot_meta(cluster, 3))?;
    reconcile(machine, storage).map(drop)
}

/// Otherwise, the leader could continue the log of a wiped member that has imported other data.
#[test]
fn imported_state_belongs_to_one_cluster() {
    let open = || WorkerEnv::new().storage;
    let mut store = Store { data: vec![1], ..Store::default() };
    let error = start(&mut open(), 1, &mut store).unwrap_err();
    assert!(matches!(error.fatal_cause(), Some(FatalCause::ExistingState)), "{error}");
    let mut storage = open();
    storage.import(&mut store, &initial_snapshot_meta(1, 3).membership).unwrap();
    start(&mut storage, 1, &mut store).unwrap();
    let error = start(&mut open(), 2, &mut store).unwrap_err();
    assert!(matches!(error.fatal_cause(), Some(FatalCause::ForeignState)), "{error}");
}

/// The snapshot is the only copy of an in-memory state, and the import deletes it.
#[test]
fn import_restores_a_snapshot_that_has_lost_its_log() {
    let env = WorkerEnv::new();
    env.save_snapshot(&snapshot_at(5, 2), rmp_serde::to_vec(&["saved"]).unwrap());
    let mut storage = env.restart().storage;
    storage.import(&mut Journal::default(), &initial_snapshot_meta(2, 3).membership).unwrap();
    assert_eq!(storage.restored.base.position, LogId::new(6, 1));
    let mut restarted = Journal::default();
    start(&mut storage, 2, &mut restarted).unwrap();
    assert_eq!(restarted.commands, ["saved"]);
}

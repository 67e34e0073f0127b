//! Makes the existing state of a sole initial member the initial state of its cluster.
//!
//! The log starts at a synthetic snapshot index, so every other member receives a snapshot. The log
//! is written last, so a crash before that makes the next start repeat the import.

use std::io;

use littleraft_core::{Codec, Identity, InstanceId, LogId, Membership, Now, SnapshotMeta};

use super::reconcile::reset_log;
use crate::error::StartError;
use crate::machine::sessions::{Sessions, library_state};
use crate::raw::{Kind, RawStateMachine};
use crate::snapshots::stream::FullSnapshot;
use crate::storage::{self, Opened, Storage};

/// Imports the state of `machine`, unless the replica has a log or other initial members.
pub(super) fn import<M: RawStateMachine>(
    machine: &mut M,
    storage: &mut dyn Storage,
    opened: &mut Opened,
    token_hash: u64,
    now: Now,
) -> Result<(), StartError> {
    if opened.restored.last > 0 || opened.identity.initial_members.len() != 1 {
        return Ok(());
    }
    // An index from the application's previous log must not be mistaken for one of the new log.
    let position = LogId::new(M::Kind::applied_index(machine).unwrap_or(0) + 1, 1);
    let base = SnapshotMeta {
        position,
        membership: first_membership(&opened.identity, token_hash, now),
        terms: [position].into(),
    };
    let failed = |error: io::Error| StartError::Machine(error.into());
    if M::Kind::last_persisted(machine).is_some() {
        commit(machine, &base).map_err(failed)?;
    } else {
        let sessions = Sessions::default().to_bytes();
        let view = machine.snapshot().map_err(failed)?;
        storage::save(
            &*storage.snapshots(),
            &base,
            &mut FullSnapshot { sessions, view },
        )?;
        opened.snapshots = vec![base.clone()];
    }
    storage.append(&[reset_log(&mut opened.restored, &base)])?;
    Ok(())
}

/// Returns the membership that the first leader would append. Its instance id distinguishes two
/// imports, which may have different states at the same position.
fn first_membership(identity: &Identity, token_hash: u64, now: Now) -> Membership {
    let mut first = Membership::initial(identity.initial_members.iter().cloned());
    first.members[0].directory_id = Some(identity.directory_id);
    first.token_hash = Some(token_hash);
    first.instance = Some(InstanceId {
        cluster: identity.cluster,
        created: now.wall,
        random: identity.directory_id,
    });
    first
}

fn commit<M: RawStateMachine>(machine: &mut M, base: &SnapshotMeta) -> io::Result<()> {
    M::Kind::commit(
        machine,
        base.position,
        &library_state(base, &Sessions::default()),
    )?;
    M::Kind::sync(machine)?;
    if M::Kind::last_persisted(machine).is_some_and(|(durable, _)| durable != base.position) {
        let text = "cannot import the state, because `sync` has not made it durable";
        return Err(io::Error::other(text));
    }
    Ok(())
}

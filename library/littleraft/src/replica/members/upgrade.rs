//! Raises the cluster's state machine version and release, once every member has announced them.

use littleraft_core::{Change, Instant, Membership, ReplicaId};

use super::change::MemberChange;
use super::commit::change_members;
use crate::error::MembersError;
use crate::raft_loop::shared_core::{Core, SharedCore};
use crate::runtime::pending::Ticket;
use crate::storage::release::Binary;

/// The rounds of pings, each of half an election timeout, after which a member counts as silent.
const PING_ROUNDS: u32 = 4;

/// Returns the cluster's version, once no member has a newer binary. Cancel-safe.
pub(crate) async fn finish_upgrade(
    core: &SharedCore,
    ticket: &Ticket,
    started_at: Instant,
) -> Result<u32, MembersError> {
    loop {
        let membership = core.until(current_membership).await;
        let binaries = collect_binaries(core, &membership).await;
        let current = Binary::required_by(&membership);
        let mut newest = current;
        for (id, binary) in binaries.iter().filter_map(|(id, binary)| Some((*id, (*binary)?))) {
            newest.release = newest.release.max(binary.release);
            if !membership.is_witness(id) {
                newest.version = newest.version.max(binary.version);
            }
        }
        if newest == current {
            return Ok(current.version);
        }
        check_members(&binaries, newest)?;

        let changes =
            vec![Change::RaiseMinRelease(newest.release), Change::RaiseVersion(newest.version)];
        // The condition ensures that no member has been added in the meantime.
        let change = MemberChange { changes, ..MemberChange::new() }.if_version(membership.version);
        match change_members(core, ticket, &change, started_at).await {
            Err(MembersError::VersionMismatch { found, .. }) => {
                core.until(|core| (core.raft.membership().version >= found).then_some(())).await;
            }
            result => return result.map(|changed| changed.version_of_state_machine()),
        }
    }
}

fn current_membership(Core { raft, .. }: &Core) -> Option<Membership> {
    raft.settled_membership().filter(|_| raft.is_caught_up()).cloned()
}

/// Returns the binary of each member, or `None` if it does not respond. Earlier replies don't
/// count, because a member may have been rolled back since.
async fn collect_binaries(
    core: &SharedCore,
    membership: &Membership,
) -> Vec<(ReplicaId, Option<Binary>)> {
    let since = core.update(|core| core.now.monotonic);
    let binaries = |core: &Core| -> Vec<_> {
        let ids = membership.members.iter().map(|member| member.id);
        ids.map(|id| (id, core.versions.announced_since(id, since))).collect()
    };
    let is_complete = |core: &Core| binaries(core).iter().all(|(_, binary)| binary.is_some());
    for _ in 0..PING_ROUNDS {
        core.update(|core| core.versions.wants_pings = true);
        let complete = core.until(|core| is_complete(core).then_some(()));
        if core.host.timeout(core.election_timeout() / 2, complete).await.is_some() {
            break;
        }
    }
    core.read(binaries)
}

fn check_members(
    binaries: &[(ReplicaId, Option<Binary>)],
    Binary { version, release }: Binary,
) -> Result<(), MembersError> {
    let select = |matches: &dyn Fn(Option<Binary>) -> bool| -> Vec<_> {
        binaries.iter().filter(|(_, own)| matches(*own)).map(|(id, _)| *id).collect()
    };
    let older =
        select(&|own| own.is_some_and(|own| own.version < version || own.release < release));
    let unreachable = select(&|own| own.is_none());
    if older.is_empty() && unreachable.is_empty() {
        Ok(())
    } else {
        Err(MembersError::NotUpgraded { version, older, unreachable })
    }
}

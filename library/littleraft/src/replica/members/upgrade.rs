//! Raises the cluster's state machine version, once every member has announced it.

use littleraft_core::{Change, Instant, Membership, ReplicaId};

use super::change::MemberChange;
use super::commit::change_members;
use crate::error::MembersError;
use crate::raft_loop::shared_core::{Core, SharedCore};
use crate::runtime::pending::Ticket;
use crate::storage::release::VERSIONS_RELEASE;

/// The rounds of pings, each of half an election timeout, after which a member counts as silent.
const PING_ROUNDS: u32 = 4;

/// Returns the cluster's version, once that is the highest one of any member. Cancel-safe.
pub(crate) async fn finish_upgrade(
    core: &SharedCore,
    ticket: &Ticket,
    started_at: Instant,
) -> Result<u32, MembersError> {
    loop {
        let membership = core.until(current_membership).await;
        let versions = collect_versions(core, &membership).await;
        let current = membership.version_of_state_machine();
        let full = versions.iter().filter(|(id, _)| !membership.is_witness(*id));
        let version = full.filter_map(|(_, version)| *version).fold(current, u32::max);
        if version == current {
            return Ok(current);
        }
        check_members(&versions, version)?;

        // An older release could drop the version from the membership.
        let changes =
            vec![Change::RaiseMinRelease(VERSIONS_RELEASE), Change::RaiseVersion(version)];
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

/// Returns the version of each member, or `None` if it does not respond. Earlier replies don't
/// count, because a member may have been rolled back since.
async fn collect_versions(
    core: &SharedCore,
    membership: &Membership,
) -> Vec<(ReplicaId, Option<u32>)> {
    let since = core.update(|core| core.now.monotonic);
    let versions = |core: &Core| -> Vec<_> {
        let ids = membership.members.iter().map(|member| member.id);
        ids.map(|id| (id, core.versions.announced_since(id, since))).collect()
    };
    let is_complete = |core: &Core| versions(core).iter().all(|(_, version)| version.is_some());
    for _ in 0..PING_ROUNDS {
        core.update(|core| core.versions.wants_pings = true);
        let complete = core.until(|core| is_complete(core).then_some(()));
        if core.host.timeout(core.election_timeout() / 2, complete).await.is_some() {
            break;
        }
    }
    core.read(versions)
}

fn check_members(versions: &[(ReplicaId, Option<u32>)], version: u32) -> Result<(), MembersError> {
    let select = |matches: &dyn Fn(Option<u32>) -> bool| -> Vec<_> {
        versions.iter().filter(|(_, own)| matches(*own)).map(|(id, _)| *id).collect()
    };
    let older = select(&|own| own.is_some_and(|own| own < version));
    let unreachable = select(&|own| own.is_none());
    if older.is_empty() && unreachable.is_empty() {
        Ok(())
    } else {
        Err(MembersError::NotUpgraded { version, older, unreachable })
    }
}

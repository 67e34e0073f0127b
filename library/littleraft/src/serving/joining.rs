//! Handles join requests.

use littleraft_core::{Codec, Member};
use littleraft_engine::identity::canonical_address;
use littleraft_engine::raw::{Kind, RawStateMachine};
use littleraft_engine::{JOIN_TIMEOUT, check_expected, may_be_expected};

use super::Reply;
use crate::client::request::{Failure, JoinRequest};
use crate::members::MemberChange;
use crate::replica::Replica;

/// Blocks until `joiner` is a member, and returns the cluster id. Returns `None` if the replica
/// has been dropped.
pub(super) fn add<M: RawStateMachine>(
    replica: &dyn Fn() -> Option<Replica<M>>,
    joiner: JoinRequest,
) -> Option<Reply> {
    let status = replica()?.status();
    let (cluster_id, membership) = (status.cluster_id, status.membership());
    if let Some(wanted) = joiner.cluster.filter(|&wanted| wanted != cluster_id) {
        let text = format!("replica belongs to cluster {cluster_id:016x}, not to {wanted:016x}");
        return Some(Err(Failure::Rejected(text)));
    }
    let member = Member {
        witness: joiner.witness,
        ..Member::voter(joiner.id, joiner.address)
    };
    if joiner.token_hash.is_some() && membership.instance.is_none() {
        let text = "the replica has not received the cluster token yet";
        return Some(Err(Failure::Transient(text.into())));
    }
    if joiner.token_hash.is_some() && joiner.token_hash != membership.token_hash {
        let accepted = accept_other_token(replica, &member)?;
        return Some(accepted.map(|()| cluster_id.to_bytes()));
    }
    let change = MemberChange::to_join(member.clone());
    let changed = replica()?.change_members(change);
    let added = match changed.wait() {
        Ok(_) => Ok(()),
        Err(error) if may_be_expected(&error) => {
            // The leader already has a member with this id, but this replica's membership may not
            // include that member yet.
            let status = replica()?.runtime().status.clone();
            let checked = status.when(move |latest| check_expected(&latest.members, &member));
            match checked.wait_timeout(JOIN_TIMEOUT) {
                Ok(Ok(checked)) => checked.map_err(Failure::Rejected),
                _ => Err(Failure::Transient(
                    "the replica's membership is out of date".into(),
                )),
            }
        }
        Err(error) => Err(error.into()),
    };
    Some(added.map(|()| cluster_id.to_bytes()))
}

/// Accepts a replica with a different token only in place of a member that has already been added
/// with its id and its address.
fn accept_other_token<M: RawStateMachine>(
    replica: &dyn Fn() -> Option<Replica<M>>,
    joiner: &Member,
) -> Option<Result<(), Failure>> {
    // The barrier makes a recent addition visible. A witness cannot read.
    if !M::Kind::IS_WITNESS {
        let barrier = replica()?.read(|_| ());
        if let Err(error) = barrier.wait() {
            return Some(Err(error.into()));
        }
    }
    let mut added = replica()?.status().members.to_vec();
    added.retain(|member| canonical_address(&member.address) == canonical_address(&joiner.address));
    let text = "the cluster has a different token; check the address to join and the token";
    let checked = check_expected(&added, joiner).unwrap_or_else(|| Err(text.into()));
    Some(checked.map_err(Failure::Rejected))
}

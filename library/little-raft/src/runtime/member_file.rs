//! The jobs that update the member file, and that check that the replica was started for the right
//! cluster, because its peers may have been down or unknown at startup.

use little_raft_core::{Input, Membership};
use little_raft_engine::EngineInput;
use little_raft_engine::error::StopReason;

use little_raft_engine::raw::RawStateMachine;
use little_raft_engine::startup_decision::{Directory, is_in_wrong_cluster, original_of};

use super::Runtime;
use crate::heal::{Discovery, MemberFileWriter, RemotePeers, unix_time};

pub(super) fn update<M: RawStateMachine>(runtime: &Runtime<M>, writer: &mut MemberFileWriter) {
    let status = runtime.status.get();
    let members = Membership {
        timing: Some(status.timing),
        ..status.membership()
    };
    let events = writer.update(members, unix_time());
    events.iter().for_each(|event| runtime.observer.emit(event));
    runtime.status.set_repair(writer.last_repair());
}

/// Returns the reason to stop, if an empty replica belongs to another cluster. Evidence of a
/// duplicate cluster goes to the Raft core instead, which also stops the other members.
pub(super) fn check_cluster<M: RawStateMachine>(
    runtime: &Runtime<M>,
    writer: &MemberFileWriter,
    discovery: &Discovery,
) -> Option<StopReason> {
    let status = runtime.status.get();
    if status.instance.is_some() && !writer.identity.initial_members.is_empty() {
        let (own, peers) = (status.membership(), discovery.probe_foreign_peers());
        let peer = original_of(&own, &writer.identity, &discovery.settings, &peers)?;
        runtime
            .inbox
            .push(EngineInput::Raft(Input::FoundOriginal(peer)));
        return None;
    }
    let peers = (status.last == 0).then(|| discovery.probe(RemotePeers::SLOW_PROBE))?;
    let status = runtime.status.get();
    let facts = discovery.facts(Directory::Empty, writer.file.as_ref(), &peers);
    let is_unused = status.last == 0 && status.leader.is_none();
    (is_unused && is_in_wrong_cluster(&facts, status.cluster_id))
        .then_some(StopReason::WrongCluster)
}

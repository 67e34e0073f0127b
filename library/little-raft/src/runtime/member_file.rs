//! The jobs that update the member file, and that check that the replica was started for the right
//! cluster, because its peers may have been down or unknown at startup.

use little_raft_core::{Input, Membership};
use little_raft_engine::EngineInput;
use little_raft_engine::error::StopReason;

use little_raft_engine::raw::RawStateMachine;

use super::Runtime;
use crate::bootstrap::{ClusterCheck, OwnView};
use crate::repair::{MemberFileWriter, RemotePeers, unix_time};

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

pub(super) fn check_cluster<M: RawStateMachine>(
    runtime: &Runtime<M>,
    writer: &MemberFileWriter,
    peers: &RemotePeers,
) {
    let view = || {
        let status = runtime.status.get();
        OwnView {
            members: status.membership(),
            is_unused: status.last == 0 && status.leader.is_none(),
        }
    };
    let bootstrap = &runtime.settings.bootstrap;
    match bootstrap.check_cluster(writer, view, |to| peers.probe(to, RemotePeers::SLOW_PROBE)) {
        ClusterCheck::Passed => {}
        ClusterCheck::WrongCluster => runtime.fail(StopReason::WrongCluster),
        ClusterCheck::Duplicate(peer) => runtime
            .inbox
            .push(EngineInput::Raft(Input::FoundOriginal(peer))),
    }
}

//! The thread that updates the member file. While the log is empty, it also checks that the replica
//! was started for the right cluster, because its peers may have been down at startup.

use std::time::Duration;

use little_raft_core::Membership;
use little_raft_engine::error::StopReason;
use little_raft_engine::event::Event;
use little_raft_engine::raw::RawStateMachine;
use little_raft_engine::startup_decision::{Directory, is_in_wrong_cluster};

use super::Runtime;
use crate::heal::{Discovery, MemberFileKeeper, unix_time};

const PROBE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn run<M: RawStateMachine>(
    runtime: &Runtime<M>,
    (mut keeper, discovery): (MemberFileKeeper, Discovery),
) -> Result<(), StopReason> {
    if let Some(repair) = keeper.last_repair().filter(|repair| repair.ended.is_none()) {
        runtime.observer.emit(&Event::Healing(repair));
    }
    update(runtime, &mut keeper);
    loop {
        let is_empty = runtime.status.get().last == 0;
        let timeout = if is_empty {
            PROBE_INTERVAL
        } else {
            Duration::MAX
        };
        match runtime.member_file.take(timeout) {
            Some(changes) if changes.is_empty() => check_cluster(runtime, &keeper, &discovery)?,
            Some(_) => update(runtime, &mut keeper),
            None => break,
        }
    }
    if !runtime.member_file.drain().is_empty() {
        update(runtime, &mut keeper);
    }
    if runtime.status.stop_reason() == Some(StopReason::Removed) {
        keeper.removed();
    }
    Ok(())
}

fn update<M: RawStateMachine>(runtime: &Runtime<M>, keeper: &mut MemberFileKeeper) {
    let status = runtime.status.get();
    let members = Membership {
        version: status.members_version,
        members: status.members.to_vec(),
        timing: Some(status.timing),
        instance: status.instance,
    };
    let events = keeper.update(members, unix_time());
    events.iter().for_each(|event| runtime.observer.emit(event));
    runtime.status.set_repair(keeper.last_repair());
}

fn check_cluster<M: RawStateMachine>(
    runtime: &Runtime<M>,
    keeper: &MemberFileKeeper,
    discovery: &Discovery,
) -> Result<(), StopReason> {
    let peers = discovery.probe();
    let facts = discovery.facts(Directory::Empty, keeper.file.as_ref(), &peers);
    let status = runtime.status.get();
    let is_unused = status.last == 0 && status.leader.is_none();
    if is_unused && is_in_wrong_cluster(&facts, status.cluster_id) {
        return Err(StopReason::WrongCluster);
    }
    Ok(())
}

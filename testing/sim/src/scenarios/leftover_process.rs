//! Scenario: a leftover process or a test instance must neither take a member's place nor add
//! itself.

use littleraft::internal::token_hash;
use littleraft_core::join::JoinRequest;
use littleraft_core::message::Body;
use littleraft_core::{MemberId, Message, ReplicaId};

use super::settle::leader_of_full_voters;
use crate::clock::MILLI;
use crate::driver::run_for;
use crate::fault::Fault;
use crate::report::Violation;
use crate::settings::setup::TOKEN;
use crate::state_machine::Simulated;
use crate::world::World;

/// The reason why the leader must reject a join request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Defect {
    /// The request is valid, but the member that it would replace is still running.
    MemberIsRunning,
    WrongAddress,
    WrongToken,
    UnknownReplica,
}

impl Defect {
    const ALL: [Self; 4] =
        [Self::MemberIsRunning, Self::WrongAddress, Self::WrongToken, Self::UnknownReplica];
}

/// Sends the leader a join request with one defect, and checks that the sender is not admitted.
pub(super) fn run(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    let is_allowed = world.faults.allows(Fault::Forgery) && world.faults.allows(Fault::Kill);
    if !is_allowed || world.random.chance_permille(500) {
        return Ok(());
    }
    let Some(leader) = leader_of_full_voters(world)? else {
        return Ok(());
    };
    let members = &world.checks.members().members;
    let member = members
        .iter()
        .find(|member| member.id.0 != leader)
        .expect("cluster should have followers")
        .clone();
    let mut from = MemberId::new(member.id, world.random.next() | 1);
    let mut request = JoinRequest {
        address: member.address,
        witness: false,
        token_hash: Some(token_hash(TOKEN)),
        may_add: false,
        initial_members: Vec::new(),
    };
    let defect = world.random.pick(&Defect::ALL);
    match defect {
        Defect::MemberIsRunning => {}
        Defect::WrongAddress => request.address = "elsewhere".into(),
        Defect::WrongToken => request.token_hash = Some(token_hash("another token")),
        Defect::UnknownReplica => {
            from.replica = ReplicaId(1 << 20);
            request.address = "elsewhere".into();
        }
    }
    // Kill the member, so that the leader would admit the sender if the request had no defect.
    if defect != Defect::MemberIsRunning {
        world.inject_lasting_fault(member.id.0, Fault::Kill);
        run_for(world, 2 * world.effective_timeout())?;
    }
    world.log_event(format!("{leader} receives {request:?} from {from:?}"));
    let message = Message {
        cluster: 0,
        from,
        to: MemberId::new(0, 0),
        process: 1,
        term: 0,
        body: Body::Join(request.into()),
    };
    world.deliver(leader, message);
    run_for(world, 100 * MILLI)?;
    world.ensure(!world.checks.has_admitted(from), "no leftover processes", || {
        format!("the cluster has admitted {from:?}")
    })?;
    world.reach("leftover process rejected");
    world.start(member.id.0);
    Ok(())
}

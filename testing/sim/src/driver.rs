//! Advances the simulated time, and dispatches each event.

use crate::actors::clients::{check_errors, send_request};
use crate::actors::commit_watch::check_commit_pause;
use crate::actors::leader_tasks::run_leader_tasks;
use crate::actors::operator::{poll_changes, poll_transfers, supervise};
use crate::actors::replacement::operate;
use crate::clock::SECOND;
use crate::events::SimEvent;
use crate::injection::isolated_leader::{isolate_leader, request_until};
use crate::injection::{interrupt, next_fault};
use crate::report::Violation;
use crate::state_machine::Simulated;
use crate::world::World;

/// The maximum number of scheduled events. Only a message storm exceeds it.
const EVENTS_MAX: usize = 50_000;

pub(crate) fn run_for(world: &mut World<'_, impl Simulated>, nanos: u64) -> Result<(), Violation> {
    let end = world.now + nanos;
    while world.now < end {
        step(world)?;
    }
    Ok(())
}

/// Runs until the condition holds. Returns `false` if it does not hold within ten seconds.
pub(crate) fn run_until<M: Simulated>(
    world: &mut World<'_, M>,
    condition: impl Fn(&World<'_, M>) -> bool,
) -> Result<bool, Violation> {
    let end = world.now + 10 * SECOND;
    while world.now < end && !condition(world) {
        step(world)?;
    }
    Ok(condition(world))
}

/// Advances the time to the next event, and handles it.
pub(crate) fn step(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    if world.queue.iter().len() > EVENTS_MAX {
        world.violate("no message storms", format!("more than {EVENTS_MAX} events are scheduled"));
    }
    let (time, event) = world.queue.pop().expect("event queue should never be empty");
    world.now = time;
    world.clients.history.now = time;
    world.ledger.lock().now = time;
    world.clients.committed = world.checks.committed();
    let Some(event) = defer_if_stalled(world, event) else {
        return Ok(());
    };
    log(world, &event);
    dispatch(world, event);
    check_results(world)
}

fn dispatch(world: &mut World<'_, impl Simulated>, event: SimEvent) {
    match event {
        SimEvent::Run { id, incarnation, .. } | SimEvent::Wake { id, incarnation }
            if !world.hosts[&id].has_process(incarnation) => {}
        SimEvent::Run { id, task, .. } => {
            world.run_task(id, task);
            world.schedule(id);
        }
        SimEvent::Wake { id, .. } => world.wake(id),
        SimEvent::Arrive(to, message) => world.arrive(to, &message),
        SimEvent::Unreachable { id, address } => {
            world.with_process(id, |process| process.inbox.unreachable(&address, "no route"));
        }
        SimEvent::Crashed { id, address } => {
            world.with_process(id, |process| process.inbox.crashed(&address));
        }
        SimEvent::Repeat(to, message) => world.repeat_after_restart(to, &message),
        SimEvent::Request => send_request(world),
        SimEvent::Fault => next_fault(world),
        SimEvent::Interrupt(id) => interrupt(world, id),
        SimEvent::Start(id) => world.start(id),
        SimEvent::IsolateLeader(id) => isolate_leader(world, id),
        SimEvent::Isolate(id) => world.isolate(id),
        SimEvent::RequestUntil { id, until } => request_until(world, id, until),
        SimEvent::RequestTo(id) => world.send_request_to(id),
        SimEvent::EndFaults(id) => world.end_faults(id),
        SimEvent::Reconnect(id) => world.network.reconnect(id),
        SimEvent::Operate => operate(world),
        SimEvent::Supervise => supervise(world),
        SimEvent::EndOfPause(id) => world.end_of_pause(id),
        SimEvent::RunLeaderTasks => run_leader_tasks(world),
        SimEvent::PartitionDuringChange(leader) => world.partition_during_change(leader),
        SimEvent::EndOfPartition { leader, committed } => world.end_of_partition(leader, committed),
    }
}

/// Checks the requests and repairs that the last event has completed.
fn check_results(world: &mut World<'_, impl Simulated>) -> Result<(), Violation> {
    world.clients.poll();
    let mut reached = std::mem::take(&mut world.clients.reached);
    reached.append(&mut world.ledger.lock().reached);
    for point in reached.into_iter().chain(world.checks.take_reached()) {
        world.reach(point);
    }
    check_errors(world);
    poll_changes(world);
    world.poll_repair();
    check_commit_pause(world);
    poll_transfers(world);
    world.check()
}

/// Returns the event if it can run now, and defers it otherwise.
fn defer_if_stalled(world: &mut World<'_, impl Simulated>, event: SimEvent) -> Option<SimEvent> {
    let id = match &event {
        SimEvent::Run { id, .. } | SimEvent::Wake { id, .. } => *id,
        SimEvent::Unreachable { id, .. } | SimEvent::Crashed { id, .. } => *id,
        SimEvent::Arrive(to, _) => *to,
        _ => return Some(event),
    };
    match world.hosts.get_mut(&id) {
        Some(host) => host.stall.admit(event),
        None => Some(event),
    }
}

/// Logs an event before it is processed. Events that are not handled here are logged by the
/// code that processes them.
fn log(world: &mut World<'_, impl Simulated>, event: &SimEvent) {
    let now = world.now;
    let journal = &mut world.journal;
    match event {
        SimEvent::Run { id, task, .. } => {
            let kind = task.kind;
            journal.log_frequent(now, [*id, kind as u64, 0], format_args!("{id} {kind:?}"));
        }
        SimEvent::Wake { id, .. } => {
            journal.log_frequent(now, [*id, 0, 1], format_args!("{id} wakes up"))
        }
        SimEvent::EndFaults(id) => journal.log(now, format_args!("{id} is repaired")),
        _ => {}
    }
}

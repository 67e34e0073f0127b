//! Runs each leader's background tasks.

use littleraft::request::ProposeOptions;
use littleraft::status::State;

use crate::clock::MILLI;
use crate::events::SimEvent;
use crate::host::leader_tasks::RunningTasks;
use crate::state_machine::Simulated;
use crate::state_machine::probe::Probe;
use crate::world::World;

/// The interval at which due tasks are polled.
const INTERVAL: u64 = 50 * MILLI;

/// Proposes the due commands on each leader.
pub(crate) fn run_leader_tasks<M: Simulated>(world: &mut World<'_, M>) {
    let Some(leader_tasks) = world.application.leader_tasks.clone() else {
        return;
    };
    let running = world.running().filter(|id| !world.hosts[id].setup.is_witness);
    for id in running.collect::<Vec<_>>() {
        let running = world.member(id);
        let progress = running.progress();
        let current = running.leader_tasks.take();
        if progress.state != State::Leader {
            continue;
        }
        let term = progress.term;
        let time = world.cluster_time(id);
        let tasks = match current.filter(|tasks| tasks.term() == term) {
            Some(mut tasks) => {
                tasks.poll(time);
                propose_due_commands(world, id, &mut tasks, time);
                tasks
            }
            None => {
                let leader_tasks = leader_tasks.clone();
                let find = move |probe: &Probe<M>| leader_tasks(&probe.machine());
                RunningTasks::new(term, world.with_replica(id, |_, replica| replica.read(find)))
            }
        };
        world.member(id).leader_tasks = Some(tasks);
    }
    world.enqueue(INTERVAL, SimEvent::RunLeaderTasks);
}

fn propose_due_commands<M: Simulated>(
    world: &mut World<'_, M>,
    id: u64,
    tasks: &mut RunningTasks<Probe<M>>,
    time: u64,
) {
    for (number, command) in tasks.due(time) {
        world.reach("background task proposed");
        let command = world.clients.tag_unchecked(&command);
        let options = ProposeOptions::new().in_term(tasks.term());
        let pending = world.with_replica(id, |_, replica| replica.propose_with(command, options));
        if let Some(pending) = pending {
            tasks.record_proposal(number, pending);
        }
    }
}

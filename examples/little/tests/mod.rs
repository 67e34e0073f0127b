//! Tests the little replica under faults: `cargo test --example little`.

mod simulation;

use std::sync::Arc;
use std::sync::mpsc::TryRecvError;

use littleraft_core::Rejection;
use littleraft_testing::internal::disk::{Failure, SimDisk};
use littleraft_testing::internal::random::Random;
use littleraft_wal::Options;

use self::simulation::Simulation;
use crate::{Counter, IDS, StateMachine};

/// Concatenates its commands, so that a response shows all earlier commands and their order.
#[derive(Default)]
struct Journal(Vec<u8>);

impl StateMachine for Journal {
    fn apply(&mut self, command: &[u8]) -> Vec<u8> {
        self.0.extend(command);
        self.0.clone()
    }
}

/// Waits until all running replicas have applied exactly these commands.
fn await_journal(simulation: &mut Simulation<Journal>, commands: &str) {
    simulation.run_until(commands, |simulation| {
        let mut replicas = simulation.replicas.values();
        replicas.all(|replica| replica.state_machine.0 == commands.as_bytes()).then_some(())
    });
}

#[test]
fn command_is_rejected_without_a_leader() {
    let mut simulation = Simulation::<Journal>::new(1);
    assert_eq!(simulation.propose(1, "a").try_recv(), Ok(Err(Rejection::NoLeader)));
    simulation.elect();
    assert_eq!(simulation.write(1, "b"), "b");
}

#[test]
fn commands_survive_leader_restarts() {
    let mut simulation = Simulation::<Journal>::new(1);
    let mut journal = String::new();
    for command in ["a", "b", "c", "d", "e"] {
        let [leader, ..] = simulation.elect();
        journal += command;
        assert_eq!(simulation.write(leader, command), journal);
        simulation.restart(leader);
    }
    IDS.into_iter().for_each(|id| simulation.restart(id));
    await_journal(&mut simulation, "abcde");
}

#[test]
fn overwritten_command_gets_no_response() {
    let mut simulation = Simulation::<Journal>::new(1);
    let [old, ..] = simulation.elect();
    simulation.lose(move |message| message.from.replica.0 == old);
    let lost = simulation.propose(old, "a");
    let new = simulation.run_until("a failover", |simulation| {
        let leader = simulation.replicas[&old].raft.leader()?.replica.0;
        (leader != old).then_some(leader)
    });
    simulation.heal();
    assert_eq!(simulation.write(new, "b"), "b");
    await_journal(&mut simulation, "b");
    assert_eq!(lost.try_recv(), Err(TryRecvError::Empty));

    // The next command shows that the first one was lost, so its caller is released.
    assert_eq!(simulation.write(old, "c"), "bc");
    assert_eq!(lost.try_recv(), Err(TryRecvError::Disconnected));
}

#[test]
fn responses_match_the_log_despite_lost_messages() {
    for seed in 1..=10 {
        let mut simulation = Simulation::<Journal>::new(seed);
        simulation.elect();
        simulation.lose(|_| fastrand::u8(..100) < 30);
        let mut requests = Vec::new();
        for number in 0..60 {
            let command = format!("({number})");
            requests.push((simulation.propose(IDS[number % 3], &command), command));
            simulation.tick();
        }
        simulation.heal();
        let [leader, ..] = simulation.elect();
        let journal = simulation.write(leader, "end");
        await_journal(&mut simulation, &journal);

        let mut responses = 0;
        for (pending, command) in requests {
            let applied = journal.matches(&command).count();
            if let Ok(Ok(response)) = pending.try_recv() {
                assert!(journal.as_bytes().starts_with(&response), "seed {seed}: {command}");
                assert!(response.ends_with(command.as_bytes()), "seed {seed}: {command}");
                assert_eq!(applied, 1, "seed {seed}: {command}");
                responses += 1;
            } else {
                assert_eq!(applied, 0, "seed {seed}: {command}");
            }
        }
        assert!((20..60).contains(&responses), "seed {seed}: {responses} responses");
    }
}

#[test]
fn lagging_follower_receives_entries_from_the_disk() {
    let mut simulation = Simulation::<Counter>::new(1);
    let [leader, follower, lagging] = simulation.elect();
    simulation.replicas.remove(&lagging);
    // After a restart, only the last `tail_bytes` of the log are in memory.
    let command = "x".repeat(Options::default().tail_bytes / 8);
    for _ in 0..10 {
        simulation.write(leader, &command);
    }
    simulation.restart(leader);
    simulation.restart(follower);
    simulation.restart(lagging);
    simulation.elect();
    assert_eq!(simulation.write(lagging, "x"), "11");
}

/// If the follower acknowledged before writing, the leader would respond to a command that only it
/// has, and the next leader would lack that command.
#[test]
fn follower_writes_before_it_acknowledges() {
    let disks = IDS.map(|_| SimDisk::default());
    let disk = |id: u64| &disks[id as usize - 1];
    let mut simulation = Simulation::<Journal>::with_disks(1, |id| Arc::new(disk(id).clone()));
    let [leader, follower, absent] = simulation.elect();
    simulation.write(leader, "a");
    await_journal(&mut simulation, "a");
    simulation.replicas.remove(&absent);

    disk(follower).fail_after(0, Failure::Power);
    let pending = simulation.propose(leader, "b");
    simulation.run_until("the power failure", |simulation| simulation.failed.first().copied());
    assert_eq!(simulation.failed.pop(), Some(follower));
    let outcome = simulation.try_run_until(|_| pending.try_recv().ok());

    simulation.replicas.remove(&leader);
    disk(follower).cut_power(&mut Random::new(1));
    simulation.restart(follower);
    simulation.restart(absent);
    simulation.elect();
    assert_eq!(simulation.write(follower, "c"), "ac");
    assert_eq!(outcome, None, "a command got a response, but was lost");
}

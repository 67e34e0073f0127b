use std::collections::BTreeSet;

use little_raft_dashboard::frame::{Condition, Frame, Message, PageEvent, Replica, State};
use little_raft_sim::{Histogram, Simulation};

use super::*;

/// Runs a simulation with `faults` and returns its dashboard recording.
fn run(seed: u64, faults: &str) -> Recording {
    let mut simulation =
        Simulation::new(Histogram::default, |chance| vec![chance.below(200) as u8]);
    simulation.options.replicas = Some((3, 3));
    simulation.options.faults = faults.parse().expect("fault names should be valid");
    simulation.options.fault_ms = 4_000;
    simulation.options.record = true;
    let report = simulation.run(seed);
    assert_eq!(report.violation, None);
    assert_eq!(report.records.len(), 3);
    let timeline = record::timeline_of(&report.records).expect("recordings should replay");
    recording(&report.records, &timeline).expect("recordings should replay")
}

fn events(recording: &Recording) -> impl Iterator<Item = &PageEvent> {
    recording.frames.iter().flat_map(|frame| &frame.events)
}

/// Returns the IDs of the leaders in the highest term.
fn leaders(frame: &Frame) -> Vec<&str> {
    let leaders = frame
        .replicas
        .iter()
        .filter(|replica| replica.state == State::Leader);
    let term = leaders.clone().map(|replica| replica.term).max();
    let newest = leaders.filter(|replica| Some(replica.term) == term);
    newest.map(|replica| &*replica.id).collect()
}

#[test]
fn faults_before_a_leader_change_become_a_scenario() {
    let frame = |time, leader: usize, dead: Option<usize>| Frame {
        time,
        replicas: (0..3)
            .map(|at| Replica {
                id: format!("id{at}"),
                name: format!("m{at}"),
                term: 4 + leader as u64,
                state: if at == leader {
                    State::Leader
                } else {
                    State::Follower
                },
                condition: if Some(at) == dead {
                    Condition::Down
                } else {
                    Condition::Runs
                },
                ..Replica::default()
            })
            .collect(),
        ..Frame::default()
    };
    let mut run = Recording::default();
    run.frames.push(frame(0.0, 0, None));
    assert_eq!(scenario::script(&run, &[]), None);
    run.frames.push(frame(2000.0, 0, Some(0)));
    run.frames.push(frame(2400.0, 1, Some(0)));
    let script = scenario::script(&run, &[]).expect("leader should have changed");
    let steps = "group 1 2 3 leader=1 term=4 log=1@4\ncrash 1\nrun 1400ms\nstatus\n----\n";
    assert!(script.ends_with(steps), "{script}");
}

#[test]
fn fault_free_run_shows_votes_and_messages() {
    let run = run(1, "none");
    let times: Vec<f64> = run.frames.iter().map(|frame| frame.time).collect();
    assert!(times.is_sorted());
    let last = run.frames.last().expect("recording should have frames");
    assert_eq!(leaders(last).len(), 1, "{last:?}");
    assert!(last.replicas.iter().all(|replica| replica.log.applied > 0));

    let mut texts = events(&run).map(|event| &event.text);
    let elected = texts.find(|text| text.en.starts_with("became leader"));
    let elected = elected.expect("a leader should be elected");
    assert!(
        elected.en.contains("voted for it. Its log ends at"),
        "{elected:?}"
    );
    assert!(elected.en.contains("; the log of "), "{elected:?}");
    assert!(elected.zh.contains("投票给它"), "{elected:?}");

    let messages = run.frames.iter().flat_map(|frame| &frame.messages);
    let kinds: BTreeSet<&str> = messages.clone().map(|message| &*message.kind).collect();
    for kind in [
        "RequestVote",
        "RequestVote reply",
        "AppendEntries",
        "AppendEntries reply",
    ] {
        assert!(kinds.contains(kind), "{kinds:?}");
    }
    let (arrived, lost): (Vec<_>, Vec<_>) = messages.partition(|message| message.arrives.is_some());
    assert!(lost.len() < arrived.len() / 20, "{lost:?}");
    let at_once = |message: &&&Message| message.arrives <= Some(message.sent);
    assert_eq!(arrived.iter().find(at_once), None);
}

#[test]
fn frame_rate_is_low_outside_elections() {
    let run = run(1, "none");
    let count = |from: f64, to: f64| {
        let during = run
            .frames
            .iter()
            .filter(|frame| (from..to).contains(&frame.time));
        during.count()
    };
    let elected = events(&run).find(|event| event.text.en.starts_with("became leader"));
    let elected = elected.expect("a leader should be elected").time;
    assert!(count(elected, elected + 1_000.0) > 20);
    assert!((1..=3).contains(&count(elected + 2_010.0, elected + 3_510.0)));
}

#[test]
fn killed_replica_is_down_until_restart() {
    let is_down = |frame: &Frame| {
        let mut conditions = frame.replicas.iter().map(|replica| replica.condition);
        conditions.any(|condition| condition == Condition::Down)
    };
    // Faults are random, so try several seeds.
    let mut runs = (1..10).map(|seed| run(seed, "kill"));
    let run = runs.find(|run| run.frames.iter().any(is_down));
    let last = run.and_then(|mut run| run.frames.pop());
    let last = last.expect("some run should kill a replica");
    assert!(!is_down(&last), "a replica is still down: {last:?}");
}

#[test]
fn lost_messages_never_arrive() {
    let run = run(5, "loss");
    let mut messages = run.frames.iter().flat_map(|frame| &frame.messages);
    assert!(messages.any(|message| message.arrives.is_none()));
}

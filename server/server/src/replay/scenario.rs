//! Generates a scenario that reproduces the faults before the last leader change, in the format of
//! `library/core/tests/scenarios`.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Duration;

use little_raft::status::Event;
use little_raft_dashboard::frame::{Condition, Frame, Recording, Replica, State};
use little_raft_tools::record;

use super::replica_view::millis;

/// The length of the period before the leader change in which faults are considered, in
/// milliseconds.
const BEFORE: f64 = 10_000.0;
/// How long the scenario continues after the leader change, in milliseconds.
const AFTER: f64 = 1_000.0;

const HEADER: &str = "\
# Fails if ...
# Put this file in library/core/tests/scenarios. To record the expected output of each step, run:
# UPDATE_SCENARIOS=1 cargo test -p littleraft-core --test scenarios
";

/// Returns the scenario, or `None` if there was no leader change preceded by a crash or a slow
/// disk.
pub fn script(recording: &Recording, timeline: &[record::TimedEvent]) -> Option<String> {
    let (old, change) = last_change(&recording.frames)?;
    let from = old.0.max(change - BEFORE);
    let members = &recording.frames.last()?.replicas;
    let numbers: BTreeMap<&str, usize> = members
        .iter()
        .map(|replica| &replica.id[..])
        .zip(1..)
        .collect();
    let number = |id: &str| numbers.get(id).copied().unwrap_or_default();

    let near = |frame: &&Frame| (from..=change).contains(&frame.time);
    let mut faults = crashes(recording.frames.iter().filter(near), &number);
    faults.extend(slow_flushes(timeline, (from, change), &number));
    faults.sort_by(|one, other| one.0.total_cmp(&other.0));
    if faults.is_empty() {
        return None;
    }

    let mut script = String::new();
    let names: Vec<&str> = members.iter().map(|replica| &replica.name[..]).collect();
    let replicas: Vec<String> = (1..=members.len())
        .map(|position| position.to_string())
        .collect();
    let (leader, term) = (number(&old.1), old.2);
    // Writing to a `String` cannot fail.
    let _ = writeln!(script, "# The leader of {} changes.", names.join(", "));
    let _ = write!(script, "{HEADER}group {}", replicas.join(" "));
    let _ = writeln!(script, " leader={leader} term={term} log=1@{term}");
    let mut now = faults.first().map_or(change, |(time, _)| *time);
    for (time, fault) in faults {
        pass(&mut script, time - now);
        let _ = writeln!(script, "{fault}");
        now = time;
    }
    pass(&mut script, change.max(now) + AFTER - now);
    script += "status\n----\n";
    Some(script)
}

fn pass(script: &mut String, time: f64) {
    if time >= 1.0 {
        let _ = writeln!(script, "run {time:.0}ms");
    }
}

/// Finds the last leader change. Returns the old leader's start time, ID and term, and the time of
/// the change.
fn last_change(frames: &[Frame]) -> Option<((f64, String, u64), f64)> {
    let (mut leader, mut change) = (None::<(f64, String, u64)>, None);
    for frame in frames {
        let leaders = frame.replicas.iter().filter(|replica| leads(replica));
        let Some(newest) = leaders.max_by_key(|replica| replica.term) else {
            continue;
        };
        let is_new = leader
            .as_ref()
            .is_none_or(|(_, _, term)| *term < newest.term);
        if is_new {
            let next = (frame.time, newest.id.clone(), newest.term);
            change = leader.replace(next).map(|old| (old, frame.time)).or(change);
        }
    }
    change
}

fn leads(replica: &Replica) -> bool {
    replica.state == State::Leader && replica.condition == Condition::Runs
}

/// Returns the steps that stall and resume disks.
fn slow_flushes(
    timeline: &[record::TimedEvent],
    (from, until): (f64, f64),
    number: &impl Fn(&str) -> usize,
) -> Vec<(f64, String)> {
    let ms = |time: Duration| time.as_secs_f64() * 1e3;
    let mut hangs = BTreeMap::<usize, Vec<(f64, f64)>>::new();
    for timed in timeline {
        if let Event::Synced(took) = timed.event {
            let end = millis(timed.time);
            let begin = (end - ms(took)).max(from);
            let hangs = hangs.entry(number(&timed.replica.to_string())).or_default();
            match hangs.last_mut() {
                // Merge with the previous stall, which also delayed this write.
                Some(last) if begin <= last.1 => last.1 = end,
                _ if begin <= until && from <= end => hangs.push((begin, end)),
                _ => {}
            }
        }
    }
    let all = hangs.into_iter().flat_map(|(replica, hangs)| {
        hangs.into_iter().flat_map(move |(begin, end)| {
            let hang = (begin, format!("hang {replica}"));
            [hang, (end, format!("unhang {replica}"))]
        })
    });
    all.collect()
}

/// Returns the steps that crash and restart replicas.
fn crashes<'a>(
    frames: impl Iterator<Item = &'a Frame>,
    number: &impl Fn(&str) -> usize,
) -> Vec<(f64, String)> {
    let mut faults = Vec::new();
    let mut conditions = BTreeMap::new();
    for frame in frames {
        for replica in &frame.replicas {
            let is_down = replica.condition == Condition::Down;
            let before = conditions.insert(&replica.id, is_down).unwrap_or(false);
            if before != is_down {
                let action = if is_down { "crash" } else { "restart" };
                faults.push((frame.time, format!("{action} {}", number(&replica.id))));
            }
        }
    }
    faults
}

//! The faults that can be injected into the cluster. `Cluster::heal` clears all of them.

use std::time::Duration;

use fastrand::Rng;

use crate::cluster::{COUNT, Cluster};
use crate::link::{Link, LinkState};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// Kills one or more servers with SIGKILL.
    Kill,
    /// Kills a server repeatedly during startup.
    KillRepeatedly,
    KillLeader,
    /// Pauses one or two servers with SIGSTOP.
    Pause,
    PauseLeader,
    /// A network partition into two sides.
    Split,
    /// A partition that isolates one server, often the leader.
    Isolate,
    /// One server, often the leader, can send but not receive, or receive but not send.
    OneWay,
    /// A partition into two halves, with one server connected to both.
    Bridge,
    /// Random links fail.
    RandomLinks,
    Delay,
    Lossy,
    /// Connections break repeatedly.
    ConnectionResets,
    /// Bits are flipped in transit.
    BitFlips,
    LowBandwidth,
    /// The small disks are full.
    FullDisk,
    /// Files cannot grow, so writes to the log or the store fail.
    FailingDisk,
    /// Syncs on one server, often the leader, take up to a second.
    SlowDisk,
}

/// Faults that can cause a loss of quorum.
pub const OUTAGES: &[Fault] = &[
    Fault::Kill,
    Fault::KillRepeatedly,
    Fault::KillLeader,
    Fault::Pause,
    Fault::PauseLeader,
    Fault::Split,
    Fault::Isolate,
    Fault::OneWay,
    Fault::Bridge,
    Fault::RandomLinks,
    Fault::FullDisk,
    Fault::FailingDisk,
    Fault::SlowDisk,
];

/// Faults that only slow the cluster down.
pub const DEGRADATIONS: &[Fault] =
    &[Fault::Delay, Fault::Lossy, Fault::ConnectionResets, Fault::BitFlips, Fault::LowBandwidth];

const ALL_SLOTS: [usize; COUNT] = [0, 1, 2, 3, 4];

impl Fault {
    /// Injects the fault. Returns a description for the journal.
    pub async fn inject(self, cluster: &mut Cluster, rng: &mut Rng) -> String {
        let mut slots = ALL_SLOTS;
        rng.shuffle(&mut slots);
        let one = slots[0];
        let leader = cluster.leader().await.unwrap_or(one);
        let target = if rng.bool() { leader } else { one };
        let rest: Vec<usize> = ALL_SLOTS.into_iter().filter(|other| *other != target).collect();
        match self {
            Self::Kill => kill(cluster, &slots[..rng.usize(1..=COUNT)]),
            Self::KillRepeatedly => kill_repeatedly(cluster, target, rng).await,
            Self::KillLeader => kill(cluster, &[leader]),
            Self::Pause => pause(cluster, &slots[..rng.usize(1..=2)]),
            Self::PauseLeader => pause(cluster, &[leader]),
            Self::Split => {
                let (minority, majority) = slots.split_at(rng.usize(1..=2));
                let state = random_failure(rng);
                set_link_state(cluster, minority, majority, state);
                set_link_state(cluster, majority, minority, state);
                format!(
                    "{} partitioned from {}: {state:?}",
                    names(cluster, minority),
                    names(cluster, majority)
                )
            }
            Self::Isolate => {
                let state = random_failure(rng);
                set_link_state(cluster, &[target], &rest, state);
                set_link_state(cluster, &rest, &[target], state);
                format!("{} isolated: {state:?}", cluster.name(target))
            }
            Self::OneWay => one_way(cluster, target, &rest, rng),
            Self::Bridge => {
                let left = &slots[1..3];
                let right = &slots[3..];
                let state = random_failure(rng);
                set_link_state(cluster, left, right, state);
                set_link_state(cluster, right, left, state);
                let left = names(cluster, left);
                let right = names(cluster, right);
                format!("only {} reaches both {left} and {right}: {state:?}", cluster.name(one))
            }
            Self::RandomLinks => fail_random_links(cluster, rng),
            Self::FullDisk => fill(cluster),
            Self::FailingDisk => limit_files(cluster, target, rng),
            Self::SlowDisk => {
                let by = Duration::from_millis(rng.u64(5..=1_000));
                cluster.members[target].slow_disk(by);
                format!("syncs on {} delayed by {by:?}", cluster.name(target))
            }
            Self::Delay
            | Self::Lossy
            | Self::ConnectionResets
            | Self::BitFlips
            | Self::LowBandwidth => self.degrade(cluster, &slots, rng),
        }
    }

    /// Degrades all links from some servers.
    fn degrade(self, cluster: &Cluster, slots: &[usize], rng: &mut Rng) -> String {
        let from = &slots[..rng.usize(1..=COUNT)];
        let journal = &cluster.journal;
        journal.degraded_at.get_or_init(|| journal.elapsed());
        let mut degraded = Link::default();
        match self {
            Self::Delay => {
                // Keep the round-trip time below the election timeout, so that the cluster can keep
                // a stable leader.
                let min = rng.u64(..50);
                degraded.delay_ms = (min, min + rng.u64(..100));
            }
            Self::Lossy => degraded.lost_permille = rng.u64(10..=100),
            Self::ConnectionResets => degraded.broken_permille = rng.u64(1..=50),
            Self::BitFlips => degraded.flipped_permille = rng.u64(1..=50),
            _ => degraded.bytes_per_second = Some(rng.u64(16..=256) << 10),
        }
        // Preserve the link state, which another fault may have set.
        cluster.change_links(from, &ALL_SLOTS, |link| {
            *link = Link { state: link.state, ..degraded };
        });
        format!("links from {} degraded ({self:?}): {degraded:?}", names(cluster, from))
    }
}

fn names(cluster: &Cluster, slots: &[usize]) -> String {
    let names: Vec<&str> = slots.iter().map(|slot| cluster.name(*slot)).collect();
    names.join("+")
}

fn random_failure(rng: &mut Rng) -> LinkState {
    *rng.choice(&[LinkState::Stalled, LinkState::Stalled, LinkState::Closed]).unwrap()
}

fn set_link_state(cluster: &Cluster, from: &[usize], to: &[usize], state: LinkState) {
    cluster.change_links(from, to, |link| link.state = state);
}

fn kill(cluster: &mut Cluster, slots: &[usize]) -> String {
    for slot in slots {
        cluster.members[*slot].kill();
    }
    format!("{} killed", names(cluster, slots))
}

async fn kill_repeatedly(cluster: &mut Cluster, slot: usize, rng: &mut Rng) -> String {
    let times = rng.u64(2..=4);
    for _ in 0..times {
        let member = &mut cluster.members[slot];
        member.kill();
        member.start();
        tokio::time::sleep(Duration::from_millis(rng.u64(..150))).await;
    }
    format!("{} killed {times} times during startup", cluster.name(slot))
}

fn pause(cluster: &mut Cluster, slots: &[usize]) -> String {
    for slot in slots {
        cluster.members[*slot].pause();
    }
    format!("{} paused", names(cluster, slots))
}

/// Holds back all traffic in one direction. Connections stay open.
fn one_way(cluster: &Cluster, one: usize, rest: &[usize], rng: &mut Rng) -> String {
    let name = cluster.name(one);
    if rng.bool() {
        set_link_state(cluster, &[one], rest, LinkState::Stalled);
        format!("{name} can receive but not send")
    } else {
        set_link_state(cluster, rest, &[one], LinkState::Stalled);
        format!("{name} can send but not receive")
    }
}

fn fail_random_links(cluster: &Cluster, rng: &mut Rng) -> String {
    let mut stalled = Vec::new();
    for from in ALL_SLOTS {
        for to in ALL_SLOTS.into_iter().filter(|to| *to != from) {
            if rng.f64() < 0.3 {
                set_link_state(cluster, &[from], &[to], LinkState::Stalled);
                stalled.push(format!("{}->{}", cluster.name(from), cluster.name(to)));
            }
        }
    }
    format!("held: {}", stalled.join(" "))
}

fn fill(cluster: &mut Cluster) -> String {
    let mut full = Vec::new();
    for member in &mut cluster.members {
        if let Some(disk) = &member.disk {
            disk.fill();
            full.push(member.address.name.clone());
            // The server may exit: the store checks the free space before it writes, but the disk
            // may fill up between the check and the write.
            member.expect_exit();
        }
    }
    format!("small disks filled: {}", full.join("+"))
}

fn limit_files(cluster: &mut Cluster, slot: usize, rng: &mut Rng) -> String {
    let member = &mut cluster.members[slot];
    let bytes = if rng.bool() {
        // With this limit, either the store cannot grow or no new log segment can be created.
        member.largest_file()
    } else {
        // Most writes exceed this limit.
        rng.u64(4..=64) << 10
    };
    member.limit_files(bytes);
    format!("{} cannot write files beyond {bytes} bytes", cluster.name(slot))
}

//! The faults that can be injected into the cluster. `Cluster::mend` clears all of them.

use std::time::Duration;

use fastrand::Rng;

use crate::cluster::{COUNT, Cluster};
use crate::link::{Link, LinkState};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// Kills one or more servers with SIGKILL.
    Kill,
    /// Kills a server repeatedly during startup.
    KillAgain,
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
    Holes,
    Late,
    Lossy,
    /// Connections break repeatedly.
    Breaking,
    /// Bits are flipped in transit.
    Noisy,
    Narrow,
    /// The small disks are full.
    FullDisk,
    /// Files cannot grow, so writes to the log or the store fail.
    FailingDisk,
    /// Syncs on one server, often the leader, take up to a second.
    SlowDisk,
}

/// Faults that can cause a loss of quorum.
pub const HARD: &[Fault] = &[
    Fault::Kill,
    Fault::KillAgain,
    Fault::KillLeader,
    Fault::Pause,
    Fault::PauseLeader,
    Fault::Split,
    Fault::Isolate,
    Fault::OneWay,
    Fault::Bridge,
    Fault::Holes,
    Fault::FullDisk,
    Fault::FailingDisk,
    Fault::SlowDisk,
];

/// Faults that only slow the cluster down.
pub const SOFT: &[Fault] = &[
    Fault::Late,
    Fault::Lossy,
    Fault::Breaking,
    Fault::Noisy,
    Fault::Narrow,
];

const EVERYONE: [usize; COUNT] = [0, 1, 2, 3, 4];

impl Fault {
    /// Injects the fault. Returns a description for the journal.
    pub async fn begin(self, cluster: &mut Cluster, rng: &mut Rng) -> String {
        let mut places = EVERYONE;
        rng.shuffle(&mut places);
        let one = places[0];
        let leader = cluster.leader().await.unwrap_or(one);
        let prominent = if rng.bool() { leader } else { one };
        let rest: Vec<usize> = EVERYONE
            .into_iter()
            .filter(|other| *other != prominent)
            .collect();
        match self {
            Self::Kill => kill(cluster, &places[..rng.usize(1..=COUNT)]),
            Self::KillAgain => kill_again(cluster, prominent, rng).await,
            Self::KillLeader => kill(cluster, &[leader]),
            Self::Pause => pause(cluster, &places[..rng.usize(1..=2)]),
            Self::PauseLeader => pause(cluster, &[leader]),
            Self::Split => {
                let (few, many) = places.split_at(rng.usize(1..=2));
                let passage = closed(rng);
                close(cluster, few, many, passage);
                close(cluster, many, few, passage);
                format!(
                    "{} partitioned from {}: {passage:?}",
                    named(cluster, few),
                    named(cluster, many)
                )
            }
            Self::Isolate => {
                let passage = closed(rng);
                close(cluster, &[prominent], &rest, passage);
                close(cluster, &rest, &[prominent], passage);
                format!("{} isolated: {passage:?}", cluster.name(prominent))
            }
            Self::OneWay => one_way(cluster, prominent, &rest, rng),
            Self::Bridge => {
                let left = &places[1..3];
                let right = &places[3..];
                let passage = closed(rng);
                close(cluster, left, right, passage);
                close(cluster, right, left, passage);
                let left = named(cluster, left);
                let right = named(cluster, right);
                format!(
                    "only {} reaches both {left} and {right}: {passage:?}",
                    cluster.name(one)
                )
            }
            Self::Holes => holes(cluster, rng),
            Self::FullDisk => fill(cluster),
            Self::FailingDisk => limit_files(cluster, prominent, rng),
            Self::SlowDisk => {
                let by = Duration::from_millis(rng.u64(5..=1_000));
                cluster.members[prominent].slow_disk(by);
                format!("syncs on {} delayed by {by:?}", cluster.name(prominent))
            }
            Self::Late | Self::Lossy | Self::Breaking | Self::Noisy | Self::Narrow => {
                self.worsen(cluster, &places, rng)
            }
        }
    }

    /// Degrades all links from some servers.
    fn worsen(self, cluster: &Cluster, places: &[usize], rng: &mut Rng) -> String {
        let from = &places[..rng.usize(1..=COUNT)];
        let journal = &cluster.journal;
        journal.degraded_at.get_or_init(|| journal.elapsed());
        let mut worse = Link::default();
        match self {
            Self::Late => {
                // Keep the round-trip time below the election timeout, so that the cluster can keep
                // a stable leader.
                let least = rng.u64(..50);
                worse.delay_ms = (least, least + rng.u64(..100));
            }
            Self::Lossy => worse.lost_permille = rng.u64(10..=100),
            Self::Breaking => worse.broken_permille = rng.u64(1..=50),
            Self::Noisy => worse.flipped_permille = rng.u64(1..=50),
            _ => worse.bytes_per_second = Some(rng.u64(16..=256) << 10),
        }
        // Preserve the link state, which another fault may have set.
        cluster.change_links(from, &EVERYONE, |link| {
            *link = Link {
                passage: link.passage,
                ..worse
            };
        });
        format!(
            "links from {} degraded ({self:?}): {worse:?}",
            named(cluster, from)
        )
    }
}

fn named(cluster: &Cluster, places: &[usize]) -> String {
    let names: Vec<&str> = places.iter().map(|place| cluster.name(*place)).collect();
    names.join("+")
}

fn closed(rng: &mut Rng) -> LinkState {
    *rng.choice(&[LinkState::Held, LinkState::Held, LinkState::Refused])
        .unwrap()
}

fn close(cluster: &Cluster, from: &[usize], to: &[usize], passage: LinkState) {
    cluster.change_links(from, to, |link| link.passage = passage);
}

fn kill(cluster: &mut Cluster, places: &[usize]) -> String {
    for place in places {
        cluster.members[*place].kill();
    }
    format!("{} killed", named(cluster, places))
}

async fn kill_again(cluster: &mut Cluster, place: usize, rng: &mut Rng) -> String {
    let times = rng.u64(2..=4);
    for _ in 0..times {
        let member = &mut cluster.members[place];
        member.kill();
        member.start();
        tokio::time::sleep(Duration::from_millis(rng.u64(..150))).await;
    }
    format!(
        "{} killed {times} times during startup",
        cluster.name(place)
    )
}

fn pause(cluster: &mut Cluster, places: &[usize]) -> String {
    for place in places {
        cluster.members[*place].pause();
    }
    format!("{} paused", named(cluster, places))
}

/// Holds back all traffic in one direction. Connections stay open.
fn one_way(cluster: &Cluster, one: usize, rest: &[usize], rng: &mut Rng) -> String {
    let name = cluster.name(one);
    if rng.bool() {
        close(cluster, &[one], rest, LinkState::Held);
        format!("{name} can receive but not send")
    } else {
        close(cluster, rest, &[one], LinkState::Held);
        format!("{name} can send but not receive")
    }
}

fn holes(cluster: &Cluster, rng: &mut Rng) -> String {
    let mut closed = Vec::new();
    for from in EVERYONE {
        for to in EVERYONE.into_iter().filter(|to| *to != from) {
            if rng.f64() < 0.3 {
                close(cluster, &[from], &[to], LinkState::Held);
                closed.push(format!("{}->{}", cluster.name(from), cluster.name(to)));
            }
        }
    }
    format!("held: {}", closed.join(" "))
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

fn limit_files(cluster: &mut Cluster, place: usize, rng: &mut Rng) -> String {
    let member = &mut cluster.members[place];
    let bytes = if rng.bool() {
        // With this limit, either the store cannot grow or no new log segment can be created.
        member.largest_file()
    } else {
        // Most writes exceed this limit.
        rng.u64(4..=64) << 10
    };
    member.limit_files(bytes);
    format!(
        "{} cannot write files beyond {bytes} bytes",
        cluster.name(place)
    )
}

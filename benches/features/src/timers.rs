//! The leases in the documentation of `StateMachine::next_deadline`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use littleraft::{Context, StateMachine};
use littleraft_benches::{Bound, Spread};
use serde::{Deserialize, Serialize};

use crate::bench::{Bench, Result};
use crate::cluster::Cluster;

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_hours(1);

#[derive(Default, Serialize, Deserialize)]
struct Leases {
    by_holder: BTreeMap<String, SystemTime>,
    by_expiry: BTreeSet<(SystemTime, String)>,
    timer_calls: u32,
}

impl StateMachine for Leases {
    /// Holders, and the duration of each lease.
    type Command = Vec<(String, Duration)>;
    type Response = ();

    fn apply(&mut self, leases: Self::Command, context: &Context) {
        for (holder, duration) in leases {
            let expiry = context.time + duration;
            if let Some(previous) = self.by_holder.insert(holder.clone(), expiry) {
                self.by_expiry.remove(&(previous, holder.clone()));
            }
            self.by_expiry.insert((expiry, holder));
        }
    }

    fn next_deadline(&self) -> Option<SystemTime> {
        self.by_expiry.first().map(|(expiry, _)| *expiry)
    }

    fn on_timer(&mut self, context: &Context) {
        self.timer_calls += 1;
        while self.next_deadline().is_some_and(|expiry| expiry <= context.time)
            && let Some((_, holder)) = self.by_expiry.pop_first()
        {
            self.by_holder.remove(&holder);
        }
    }
}

pub fn run(bench: &mut Bench) -> Result<()> {
    let start = || Cluster::start(&bench.dir, |builder| builder.start(Leases::default));
    let (cluster, empty) = (start()?, start()?);
    for count in [1_000, 10_000] {
        let entries = (0..bench.rounds).map(|_| expire_in_a_second(&cluster, count));
        let entries = Spread::of(&entries.collect::<Result<Vec<_>>>()?);
        let name = format!("{count} timers due in 1 s");
        bench.report.check(&name, "entries", entries, Bound::AtMost(150.0));
    }
    let renewal = || vec![("holder".into(), HOUR)];
    for count in [10_000, 100_000] {
        cluster.fill((0..count).map(|number| vec![(format!("holder-{number}"), HOUR)]))?;
        bench.compare(
            (&format!("{count} leases"), "writes/s"),
            Some(0.9),
            |time| cluster.rate(1, time, renewal),
            |time| empty.rate(1, time, renewal),
        )?;
    }
    Ok(())
}

/// Returns the number of entries with which the leases expire.
fn expire_in_a_second(cluster: &Cluster<Leases>, count: u32) -> Result<f64> {
    let before = cluster.leader.read(|leases| leases.timer_calls).wait()?;
    let leases = (0..count).map(|number| (number.to_string(), number * SECOND / count));
    cluster.leader.propose(leases.collect()).wait()?;
    let calls = |leases: &Leases| leases.by_holder.is_empty().then_some(leases.timer_calls);
    Ok(f64::from(cluster.leader.read_when(calls).wait()? - before))
}

//! The cost of `App::compare` with a clone of a growing state.

use std::collections::BTreeMap;
use std::time::Instant;

use littleraft::{Context, StateMachine};
use littleraft_testing::{App, Test};
use serde::{Deserialize, Serialize};
use tokio::runtime;

use crate::bench::{Bench, Result};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Map(BTreeMap<String, String>);

impl StateMachine for Map {
    type Command = (String, String);
    type Response = ();

    fn apply(&mut self, (key, value): Self::Command, _: &Context) {
        self.0.insert(key, value);
    }
}

pub fn run(bench: &mut Bench) -> Result<()> {
    for puts in [200, 2_000] {
        bench.compare(
            (&format!("test of {puts} puts with `compare`"), "puts/s"),
            // A quadratic cost would halve this ratio with each doubling.
            Some(0.4),
            |_| rate(App::new(Map::default).compare(Clone::clone), puts),
            |_| rate(App::new(Map::default), puts),
        )?;
    }
    Ok(())
}

fn rate(app: App<Map>, puts: u32) -> Result<f64> {
    let runtime =
        runtime::Builder::new_current_thread().enable_time().start_paused(true).build()?;
    let start = Instant::now();
    runtime.block_on(Test::new(app).seeds(1..=1).run(async |cluster| {
        let leader = cluster.replica(cluster.leader().await);
        for number in 0..puts {
            let put = leader.propose((format!("key-{number:012}"), "x".repeat(128)));
            put.await.expect("put should succeed");
        }
    }));
    Ok(f64::from(puts) / start.elapsed().as_secs_f64())
}

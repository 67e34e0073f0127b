//! Calls of `read_when` whose condition never holds.

use littleraft::raw::Bytes;
use littleraft_benches::Counter;

use crate::bench::{Bench, Result};
use crate::cluster::Cluster;

/// The number of calls that are queued at a time.
const BURST: usize = 1_000;

pub fn run(bench: &mut Bench) -> Result<()> {
    let start = || Cluster::start(&bench.dir, |builder| builder.start(Counter::default));
    let (cluster, unwatched) = (start()?, start()?);
    let mut watches = Vec::new();
    for count in [6_000, 60_000] {
        while watches.len() < count {
            let never = |counter: &Counter| (counter.0 == u64::MAX).then_some(());
            watches.extend((0..BURST).map(|_| cluster.leader.read_when(never)));
            cluster.leader.read_stale(|_| ()).wait()?;
        }
        bench.compare(
            (&format!("{count} idle watches"), "writes/s"),
            Some(0.7),
            |time| cluster.rate(1, time, Bytes::new),
            |time| unwatched.rate(1, time, Bytes::new),
        )?;
        assert!(!watches.iter().any(|watch| watch.is_ready()), "all calls should still wait");
    }
    Ok(())
}

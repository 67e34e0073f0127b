//! Runs seeds in parallel. Each run is single-threaded and shares no state with other runs.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;
use std::thread;

/// Runs `seeds` on `jobs` threads and passes the results to `visit` in seed order.
pub fn in_order<T: Send>(
    seeds: Range<u64>,
    jobs: usize,
    run: impl Fn(u64) -> T + Sync,
    mut visit: impl FnMut(&T) -> ControlFlow<()>,
) {
    let next = AtomicU64::new(seeds.start);
    let is_stopped = AtomicBool::new(false);
    let (done, reports) = mpsc::channel();
    thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            let done = done.clone();
            let next = &next;
            let is_stopped = &is_stopped;
            let run = &run;
            scope.spawn(move || {
                while !is_stopped.load(Ordering::Relaxed) {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end || done.send((seed, run(seed))).is_err() {
                        return;
                    }
                }
            });
        }
        drop(done);
        let mut out_of_order = BTreeMap::new();
        let mut next_seed = seeds.start;
        for (seed, report) in reports {
            out_of_order.insert(seed, report);
            while let Some(report) = out_of_order.remove(&next_seed) {
                next_seed += 1;
                if visit(&report).is_break() {
                    is_stopped.store(true, Ordering::Relaxed);
                    return;
                }
            }
        }
    });
}

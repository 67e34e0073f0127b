//! The printed output: a table of results, and the events that led to a violation.

use littleraft_model::{Action, Cluster, Search};

pub(crate) fn head() {
    println!("| setting | bounds | states | unique | depth | wall | reached |");
    println!("|---|---|---|---|---|---|---|");
}

pub(crate) fn row(cluster: &Cluster, found: &Search) {
    let setting = cluster.setting.name();
    let bounds = cluster.bounds;
    let states = found.states;
    let unique = found.unique;
    let depth = found.depth;
    let wall = found.wall.as_secs_f64();
    let reached = found.reached.join(", ");
    println!("| {setting} | {bounds} | {states} | {unique} | {depth} | {wall:.1} s | {reached} |");
    if let Some((invariant, path)) = &found.broken {
        println!("\n{invariant} does not hold:");
        print_path(path);
    } else if !found.is_complete {
        println!("\nnot finished in {wall:.0} s");
    }
}

pub(crate) fn missed(missed: &[&str]) {
    if !missed.is_empty() {
        println!("\nnever reached: {}", missed.join(", "));
    }
}

fn print_path(path: &[Action]) {
    path.iter().for_each(|action| println!("  {action:?}"));
}

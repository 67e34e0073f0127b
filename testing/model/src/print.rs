//! The printed output: a table of results, and the events that led to a violation.

use littleraft_model::{Action, Cluster, Search};

pub(crate) fn header() {
    println!("| setting | bounds | states | unique | depth | wall | reached |");
    println!("|---|---|---|---|---|---|---|");
}

pub(crate) fn row(cluster: &Cluster, result: &Search) {
    let setting = cluster.setting.name();
    let bounds = cluster.bounds;
    let states = result.states;
    let unique = result.unique;
    let depth = result.depth;
    let elapsed = result.elapsed.as_secs_f64();
    let reached = result.reached.join(", ");
    println!(
        "| {setting} | {bounds} | {states} | {unique} | {depth} | {elapsed:.1} s | {reached} |"
    );
    if let Some((invariant, path)) = &result.violation {
        println!("\n{invariant} does not hold:");
        print_path(path);
    } else if !result.is_complete {
        println!("\nnot finished in {elapsed:.0} s");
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

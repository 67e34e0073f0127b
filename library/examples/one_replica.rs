//! One replica of three, as on a machine of its own. Start it in three terminals, with 1, 2 and 3, and type in each.
mod common;

use std::{env, error, io, thread};

use common::Counter;
use little_raft::Replica;
use little_raft::status::StatusWatch;

/// Prints who leads, each time that it changes, and why the replica stopped.
fn report(mut watch: StatusWatch) {
    let mut leader = None;
    while let Ok(status) = watch.next().wait() {
        if status.leader != leader {
            leader = status.leader;
            match leader {
                Some(id) => eprintln!("replica {id} leads"),
                None => eprintln!("no leader is known"),
            }
        }
        if let Some(reason) = status.stopped {
            eprintln!("stopped: {reason}");
        }
    }
}

fn main() -> Result<(), Box<dyn error::Error>> {
    let id = env::args().nth(1).ok_or("which replica: 1, 2 or 3?")?;
    let id: u64 = id.parse()?;
    let replica = Replica::builder(id)
        .members([
            (1, "127.0.0.1:7141"),
            (2, "127.0.0.1:7142"),
            (3, "127.0.0.1:7143"),
        ])
        .data_dir(env::temp_dir().join(format!("replica-{id}")))
        .start(Counter::default())?;
    let watch = replica.watch_status();
    thread::spawn(|| report(watch));
    for line in io::stdin().lines() {
        match replica.propose(line?).wait() {
            Ok(count) => println!("counted to {count}"),
            Err(error) => println!("not counted: {error}"),
        }
    }
    replica.stop().wait()?;
    Ok(())
}

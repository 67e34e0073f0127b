//! A fourth replica takes the place of the first of three, while the counter counts on.
mod common;

use std::time::Duration;
use std::{env, error, fs};

use common::Counter;
use little_raft::error::{MembersError, StartError};
use little_raft::{MemberChange, Replica, Timing};

/// Replica 4 joins by the address of any member.
fn join(any: &str) -> Result<Replica<Counter>, StartError> {
    let dir = env::temp_dir().join("members/4");
    let fourth = Replica::builder(4).join(any).address("127.0.0.1:7114");
    fourth.data_dir(dir).start(Counter::default())
}

/// Gives the place of replica 1 to replica 4, which is not started yet.
fn replace_first(any: &Replica<Counter>) -> Result<(), MembersError> {
    let change = MemberChange::new().replace(1, 4, "127.0.0.1:7114");
    any.change_members(change.once_committed()).wait()?;
    Ok(())
}

/// Prefers replica 2 as the leader, and sets the timeouts of all replicas. Both change, or nothing does.
fn adjust(any: &Replica<Counter>) -> Result<(), MembersError> {
    let timing = Timing {
        heartbeat: Duration::from_millis(100),
        election: Duration::from_secs(1),
    };
    let change = MemberChange::new().set_priority(2, 1).set_timing(timing);
    any.change_members(change).wait()?;
    Ok(())
}

fn main() -> Result<(), Box<dyn error::Error>> {
    let members = [1, 2, 3].map(|id: u64| (id, format!("127.0.0.1:711{id}")));
    let start = |id: u64| {
        let dir = env::temp_dir().join(format!("members/{id}"));
        let replica = Replica::builder(id).members(members.clone());
        replica.data_dir(dir).start(Counter::default())
    };
    let _ = fs::remove_dir_all(env::temp_dir().join("members"));
    let initial_members = [start(1)?, start(2)?, start(3)?];
    println!(
        "replica 1 counted to {}",
        initial_members[0].propose("+1").wait()?
    );
    replace_first(&initial_members[1])?;
    let fourth = join(&members[1].1)?;
    println!("replica 4 counted to {}", fourth.propose("+1").wait()?);
    let mut watch = fourth.watch_status();
    while watch.next().wait()?.members.iter().any(|it| it.id.0 == 1) {}
    adjust(&fourth)?;
    for member in fourth.status().members.iter() {
        println!("member {} at {}", member.id, member.address);
    }
    Ok(())
}

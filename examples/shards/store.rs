//! The state machine of a shard, the routing of requests, and the management of shards.

use std::collections::BTreeMap;
use std::path::Path;
use std::thread;
use std::time::Duration;

use littleraft::error::{MembersError, StopReason};
use littleraft::membership::MemberChange;
use littleraft::{Context, Replica, StateMachine};
use littleraft_groups::{Error, Groups, Options};
use serde::{Deserialize, Serialize};

/// The number of shards, each of which is a group. Changing it would move the keys. Tests use few
/// shards, so that they are fast.
pub const SHARDS: u64 = if cfg!(test) { 4 } else { 256 };

#[derive(Default, Serialize, Deserialize)]
pub struct Shard(pub BTreeMap<String, u64>);

impl StateMachine for Shard {
    type Command = (String, u64);
    type Response = ();

    fn apply(&mut self, (key, value): (String, u64), _: &Context) {
        self.0.insert(key, value);
    }
}

/// Unlike `DefaultHasher`, a checksum is the same in every release of Rust.
pub fn shard_of(key: &str) -> u64 {
    u64::from(crc32c::crc32c(key.as_bytes())) % SHARDS
}

/// Returns this host's replica of a shard, or `None` if another host must serve the request.
pub fn route(groups: &Groups<Shard>, shard: u64) -> Option<Replica<Shard>> {
    let replica = groups.get(shard).ok()?;
    let status = replica.status();
    (status.is_voter && status.stopped.is_none()).then_some(replica)
}

/// Starts a host. `initial` has the id and the address of each initial host if the shards must be
/// bootstrapped, and is otherwise empty.
pub fn start_host(
    id: u64,
    address: &str,
    dir: &Path,
    initial: &[(u64, String)],
) -> Result<Groups<Shard>, Error> {
    let options = Options::new(id, address, dir);
    let groups = Groups::start(options, |_shard, builder| builder.start(Shard::default))?;
    if !initial.is_empty() {
        for shard in 0..SHARDS {
            groups.create(shard, initial.iter().cloned())?;
        }
    }
    let managed = groups.clone();
    thread::spawn(move || manage_shards(&managed));
    Ok(groups)
}

/// Opens and removes the shards of a host, until the host stops.
fn manage_shards(groups: &Groups<Shard>) {
    loop {
        match groups.list().and_then(|present| Ok([present, groups.missing()?].concat())) {
            Ok(shards) => shards.into_iter().for_each(|shard| manage_shard(groups, shard)),
            Err(error) => eprintln!("cannot list the shards: {error}"),
        }
        if groups.stopped().wait_timeout(Duration::from_secs(1)).is_ok() {
            return;
        }
    }
}

fn manage_shard(groups: &Groups<Shard>, shard: u64) {
    let result = match groups.get(shard) {
        Err(_) => groups.open(shard).map(drop),
        Ok(replica) if replica.status().stopped == Some(StopReason::Removed) => {
            drop(replica.stop().wait()); // waits until its files are closed
            groups.remove(shard)
        }
        Ok(_) => Ok(()),
    };
    // One broken shard must not affect the others. The next round tries again.
    if let Err(error) = result {
        eprintln!("shard {shard}: {error}");
    }
}

/// Moves a shard from one host to another. `replica` is that of a host that keeps the shard.
pub async fn move_shard(
    replica: &Replica<Shard>,
    from: u64,
    to: u64,
    address: &str,
) -> Result<(), MembersError> {
    replica.change_members(MemberChange::new().replace(from, to, address)).await?;
    Ok(())
}

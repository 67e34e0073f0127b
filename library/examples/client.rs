//! A program outside of the group counts, asks and changes the members.
mod common;

use std::time::Duration;
use std::{env, error, fs, str};

use common::Counter;
use little_raft::error::ClientError;
use little_raft::{Client, Codec, MemberChange, Replica};

/// The time after which the program gives up.
const PATIENCE: Duration = Duration::from_secs(30);

/// Counts once, also if leaders die meanwhile.
fn count(client: &Client) -> Result<u64, Box<dyn error::Error>> {
    let counted = client.propose("+1", PATIENCE)?;
    Ok(u64::from_bytes(counted.response)?)
}

/// Removes a replica that is lost, and returns the number of those that are left.
fn remove(lost: u64, client: &Client) -> Result<usize, ClientError> {
    let members = client.change_members(MemberChange::new().remove(lost))?;
    Ok(members.members.len())
}

fn main() -> Result<(), Box<dyn error::Error>> {
    let members = [1, 2, 3].map(|id: u64| (id, format!("127.0.0.1:718{id}")));
    let start = |id: u64| {
        let dir = env::temp_dir().join(format!("client-{id}"));
        let _ = fs::remove_dir_all(&dir);
        let replica = Replica::builder(id).members(members.clone());
        replica.data_dir(dir).start(Counter::default())
    };
    let [first, _second, _third] = [start(1)?, start(2)?, start(3)?];

    // This could be another process. It needs the address of one replica, and hears of the others.
    let client = Client::new(["127.0.0.1:7181"]);
    println!("counted to {}", count(&client)?);
    first.stop().wait()?;
    println!("counted to {}", count(&client)?);
    let answer = client.ask("how many?", PATIENCE)?;
    println!("the leader says {}", str::from_utf8(&answer)?);
    println!("{} members are left", remove(1, &client)?);
    Ok(())
}

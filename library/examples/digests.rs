//! Three replicas of a counter, one of which has a wrong count: it is found, and stops.
use std::time::Duration;
use std::{env, error, fs, io};

use little_raft::{Entry, Replica, StateMachine};

struct Counter(u64);

impl StateMachine for Counter {
    type Response = u64;
    type Snapshot = Vec<u8>;

    fn apply(&mut self, _entry: Entry<'_>) -> u64 {
        self.0 += 1;
        self.0
    }
    /// The same on all replicas that have applied the same commands.
    fn digest(&self) -> Option<u64> {
        Some(self.0)
    }
    fn snapshot(&self) -> io::Result<Vec<u8>> {
        Ok(self.0.to_string().into_bytes())
    }
    fn restore(&mut self, snapshot: &mut dyn io::Read) -> io::Result<()> {
        let count = io::read_to_string(snapshot)?;
        self.0 = count.parse().map_err(io::Error::other)?;
        Ok(())
    }
}

fn main() -> Result<(), Box<dyn error::Error>> {
    let members = [1, 2, 3].map(|id: u64| (id, format!("127.0.0.1:717{id}")));
    let start = |id: u64, count: u64| {
        let dir = env::temp_dir().join(format!("digests-{id}"));
        let _ = fs::remove_dir_all(&dir);
        let replica = Replica::builder(id).members(members.clone());
        let replica = replica.digest_interval(Duration::from_millis(100));
        replica.data_dir(dir).start(Counter(count))
    };
    // As if a bit had flipped in the memory of replica 3.
    let replicas = [start(1, 0)?, start(2, 0)?, start(3, 1 << 40)?];
    replicas[0].propose("+1").wait()?;
    let mut watch = replicas[2].watch_status();
    let reason = loop {
        if let Some(reason) = watch.next().wait()?.stopped {
            break reason;
        }
    };
    println!("{reason}");
    // The others go on, also if replica 3 led them.
    let count = replicas[0].read(|counter| counter.0).wait()?;
    println!("replica 1 counted to {count}");
    Ok(())
}

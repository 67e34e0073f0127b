//! Counters that store their state themselves, each in a file. After a restart they go on from there, and apply no command
//! twice. A copy of the count is then the beginning of a new group.
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::{env, error};

use little_raft::error::StartError;
use little_raft::recovery::{Restoration, restore_group};
use little_raft::state_machine::LibraryState;
use little_raft::{Entry, Position, Replica, StateMachine};

#[derive(Default)]
struct Counter {
    count: u64,
    /// The position and the library's state that are in the file.
    stored: (Position, LibraryState),
    dir: PathBuf,
    applied_since_start: u64,
}

impl Counter {
    fn open(dir: PathBuf) -> io::Result<Self> {
        fs::create_dir_all(&dir)?;
        // A process that was killed may not have flushed the directory.
        File::open(&dir)?.sync_all()?;
        let mut counter = Self {
            dir,
            ..Self::default()
        };
        let mut file = match File::open(counter.dir.join("count")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(counter),
            file => file?,
        };
        let mut numbers = [[0; 8]; 3];
        file.read_exact(numbers.as_flattened_mut())?;
        let [count, term, index] = numbers.map(u64::from_le_bytes);
        let mut library = Vec::new();
        file.read_to_end(&mut library)?;
        counter.count = count;
        counter.stored = (Position::new(index, term), LibraryState(library.into()));
        Ok(counter)
    }
}

impl StateMachine for Counter {
    type Response = u64;
    type Snapshot = Vec<u8>;

    fn apply(&mut self, _entry: Entry<'_>) -> u64 {
        self.count += 1;
        self.applied_since_start += 1;
        self.count
    }

    /// Renaming the file stores the count, the position and the library's state at once.
    fn commit(&mut self, upto: Position, library: &LibraryState) -> io::Result<()> {
        let numbers = [self.count, upto.term, upto.index].map(u64::to_le_bytes);
        let (new, file) = (self.dir.join("count.new"), self.dir.join("count"));
        let mut written = File::create(&new)?;
        written.write_all(numbers.as_flattened())?;
        written.write_all(&library.0)?;
        written.sync_all()?;
        fs::rename(new, file)?;
        File::open(&self.dir)?.sync_all()?;
        self.stored = (upto, library.clone());
        Ok(())
    }
    fn durable(&self) -> Option<(Position, LibraryState)> {
        Some(self.stored.clone())
    }

    /// For a follower that lags so far behind that the log no longer has what it needs.
    fn snapshot(&self) -> io::Result<Vec<u8>> {
        Ok(self.count.to_le_bytes().to_vec())
    }
    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut count = [0; 8];
        snapshot.read_exact(&mut count)?;
        self.count = u64::from_le_bytes(count);
        Ok(())
    }
}

fn members() -> [(u64, String); 3] {
    [1, 2, 3].map(|id: u64| (id, format!("127.0.0.1:713{id}")))
}

fn start(dir: &Path) -> Result<[Replica<Counter>; 3], StartError> {
    let start = |id: u64| {
        let machine = dir.join(format!("machine-{id}"));
        let counter = Counter::open(machine).expect("the file can be read");
        let replica = Replica::builder(id).members(members());
        let log = dir.join(format!("log-{id}"));
        replica.data_dir(log).start(counter)
    };
    Ok([start(1)?, start(2)?, start(3)?])
}

/// Makes the data of member `id` of a new group, which begins with this count.
fn restore(dir: &Path, id: u64, count: u64) -> Result<(), Box<dyn error::Error>> {
    let restoration = Restoration::new(id, members(), count);
    restore_group(dir.join(format!("log-{id}")), &restoration)?;
    let (position, library) = restoration.machine_at();
    let mut counter = Counter::open(dir.join(format!("machine-{id}")))?;
    counter.count = count;
    counter.commit(position, &library)?;
    Ok(())
}

fn main() -> Result<(), Box<dyn error::Error>> {
    let dir = env::temp_dir().join("durable");
    let _ = fs::remove_dir_all(&dir);
    let (old, new) = (dir.join("old"), dir.join("new"));
    let replicas = start(&old)?;
    for _ in 0..10 {
        replicas[0].propose("+1").wait()?;
    }
    for replica in replicas {
        replica.stop().wait()?;
    }

    let replicas = start(&old)?;
    let look = |counter: &Counter| (counter.count, counter.applied_since_start);
    let (count, again) = replicas[0].read(look).wait()?;
    println!("replica 1 goes on at {count}");
    assert_eq!(again, 0, "commands were applied again");
    for replica in replicas {
        replica.stop().wait()?;
    }

    for id in 1..=3 {
        restore(&new, id, count)?;
    }
    let replicas = start(&new)?;
    let count = replicas[0].propose("+1").wait()?;
    println!("a new group goes on, and counted to {count}");
    Ok(())
}

//! A text is archived, spoiled, and brought back as it was a moment before.
use little_raft::{Entry, Replica, StateMachine};
use little_raft_archive::{Archive, Moment, Settings};
use std::{error::Error, io, time::Duration, time::SystemTime};

struct Text(Vec<u8>);

impl StateMachine for Text {
    type Response = ();
    type Snapshot = Vec<u8>;
    fn apply(&mut self, entry: Entry<'_>) {
        self.0 = entry.command.to_vec();
    }
    fn snapshot(&self) -> io::Result<Vec<u8>> {
        Ok(self.0.clone())
    }
    fn restore(&mut self, snapshot: &mut dyn io::Read) -> io::Result<()> {
        self.0.clear();
        snapshot.read_to_end(&mut self.0).map(drop)
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let alone = Replica::builder(1).members([(1, "127.0.0.1:7191")]);
    let replica = alone.data_dir(dir.path().join("1")).start(Text(vec![]))?;
    let archive = Archive::open(&format!("{}/past", dir.path().display()))?; // or s3://bucket/prefix
    let archiver = archive.write(&replica, Settings::default())?;
    replica.propose("a good text").wait()?;
    assert!(archiver.flush(Duration::from_secs(30))); // the past begins with the first snapshot
    let before = SystemTime::now();
    replica.propose("a mistake").wait()?;
    archiver.stop();

    let past = archive.replay(|| Ok(Text(vec![])), Moment::At(before))?;
    println!("it was {}", String::from_utf8_lossy(&past.machine().0));
    Ok(())
}

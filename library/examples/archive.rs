//! Point-in-time recovery: archives a counter, and replays it to the time before a mistake.
mod common;

use std::error::Error;
use std::time::{Duration, SystemTime};

use common::Counter;
use littleraft::Replica;
use littleraft_archive::{Archive, RecoveryTarget, Settings};

fn main() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    // A directory, or a URL such as `s3://bucket/prefix`.
    let archive = Archive::open(&format!("{}/archive", dir.path().display()))?;
    let builder = Replica::builder(1)
        .members([(1, "127.0.0.1:7191")])
        .data_dir(dir.path().join("1"));
    // Never start empty while the archive has data.
    let builder = archive.attach(builder);
    let replica = builder.start(Counter::default)?;
    replica.started().wait()?;
    let archiver = archive.write(&replica, Settings::default())?;
    replica.propose(1).wait()?;
    // The archive starts with its first snapshot.
    assert!(archiver.flush(Duration::from_secs(30)));
    let before = SystemTime::now();
    replica.propose(1000).wait()?;
    archiver.stop();

    let past = archive.replay(|| Ok(Counter::default()), RecoveryTarget::At(before))?;
    println!("total before the mistake: {}", past.machine().0);
    Ok(())
}

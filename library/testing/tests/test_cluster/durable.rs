//! A durable state machine on the simulated disk, whose commits a crash can interrupt.

use std::io::{self, Read};
use std::sync::Arc;

use littleraft::Context;
use littleraft::disk::Disk;
use littleraft::raw::{
    Durable, DurableStateMachine, Encoding, LibraryState, LogId, RawStateMachine,
};
use littleraft_testing::{App, Test, Work};
use tokio::time::{Instant, sleep};

use crate::{SECOND, assert_fails, leader_and_follower};

/// The number of harmless disk operations with which a commit begins.
const PREPARATIONS: usize = 30;

type Stored = (u64, (u64, u64), Vec<u8>);

/// A counter that stores its total together with its position, unless it is not atomic.
struct Store {
    total: u64,
    committed: (LogId, LibraryState),
    disk: Arc<dyn Disk>,
    is_atomic: bool,
}

impl Store {
    fn open(disk: Arc<dyn Disk>, is_atomic: bool) -> Self {
        let file = disk.read_file("/store/file".as_ref(), usize::MAX).ok();
        let decode = |file: Vec<u8>| Encoding::MESSAGE_PACK.decode(&file.into()).unwrap();
        let (total, (index, term), library): Stored = file.map(decode).unwrap_or_default();
        let committed = (LogId::new(index, term), LibraryState(library.into()));
        Self { total, committed, disk, is_atomic }
    }

    fn write(&self, position: LogId, library: &LibraryState) -> io::Result<()> {
        let stored: Stored = (self.total, (position.index, position.term), library.0.to_vec());
        self.disk.replace_file("/store/file".as_ref(), &Encoding::MESSAGE_PACK.encode(&stored)?)
    }
}

impl RawStateMachine for Store {
    type Kind = Durable;
    type Command = u64;
    type Response = ();
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<u64> = Encoding::MESSAGE_PACK;

    fn apply(&mut self, add: u64, _: &Context) -> io::Result<()> {
        // This short job must not make the commit seem short too.
        self.disk.sync_dir("/store".as_ref())?;
        self.total += add;
        Ok(())
    }

    fn snapshot(&self) -> io::Result<Vec<u8>> {
        Ok(self.total.to_string().into())
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.total = io::read_to_string(snapshot)?.parse().map_err(io::Error::other)?;
        Ok(())
    }
}

impl DurableStateMachine for Store {
    fn commit(&mut self, position: LogId, library: &LibraryState) -> io::Result<()> {
        for _ in 0..PREPARATIONS {
            self.disk.sync_dir("/store".as_ref())?;
        }
        if !self.is_atomic {
            self.write(self.committed.0, &self.committed.1)?;
        }
        self.write(position, library)?;
        self.committed = (position, library.clone());
        Ok(())
    }

    fn last_persisted(&self) -> Option<(LogId, LibraryState)> {
        Some(self.committed.clone())
    }

    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.total == 0)
    }
}

fn stores(is_atomic: bool) -> Test<Store> {
    let app = App::with(move |builder, disk| {
        builder.start_any(move || Store::open(disk.clone(), is_atomic))
    });
    Test::new(app.compare(|store| store.total))
}

async fn write_under_random_faults(is_atomic: bool, seeds: u64) {
    let test = stores(is_atomic).seeds(1..=seeds).run(async |cluster| {
        cluster.inject_faults();
        for _ in 0..100 {
            let _ = cluster.any().await.propose(1).await;
            sleep(SECOND / 5).await;
        }
        cluster.assert_agreement(|store| store.total).await;
    });
    test.await;
}

#[tokio::test(start_paused = true)]
async fn random_faults_find_a_commit_that_is_not_atomic() {
    // Few seeds interrupt a commit between its two writes, and the test ends at the first of them.
    assert_fails(write_under_random_faults(false, 200), "the replicas disagree").await;
    write_under_random_faults(true, 20).await;
}

#[tokio::test(start_paused = true)]
async fn crash_interrupts_the_end_of_a_long_commit() {
    let test = stores(false).replicas(1).duration(Work::Commit, SECOND).run(async |cluster| {
        for _ in 0..200 {
            let total = cluster.replica(1).read(|store| store.total).await.unwrap();
            drop(cluster.replica(1).propose(1));
            sleep(SECOND / 2).await;
            cluster.restart(1).unwrap();
            let read = cluster.replica(1).read(|store| store.total);
            assert_eq!(read.await, Ok(total + 1), "applied twice");
        }
    });
    assert_fails(test, "applied twice").await;
}

#[tokio::test(start_paused = true)]
async fn batch_takes_the_time_of_one_commit() {
    let test = stores(true).replicas(1).duration(Work::Commit, SECOND).run(async |cluster| {
        let replica = cluster.replica(1);
        replica.read(|_| ()).await.unwrap();
        let start = Instant::now();
        (0..7).for_each(|_| drop(replica.propose(1)));
        replica.propose(1).await.unwrap();
        assert_eq!(start.elapsed().as_secs(), 1);
    });
    test.await;
}

#[tokio::test(start_paused = true)]
async fn export_for_another_replica_takes_its_time() {
    let test = stores(true).duration(Work::WriteSnapshot, 20 * SECOND).run(async |cluster| {
        for _ in 0..100 {
            cluster.replica(1).propose(1).await.unwrap();
        }
        let (_, follower) = leader_and_follower(&cluster).await;
        cluster.wipe(follower);
        cluster.restart(follower).unwrap();
        let start = Instant::now();
        cluster.replica(follower).status_when(|status| status.is_voter).await.unwrap();
        assert!((20..25).contains(&start.elapsed().as_secs()), "{:?}", start.elapsed());
    });
    test.await;
}

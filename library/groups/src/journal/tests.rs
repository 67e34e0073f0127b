//! Interleaves the appends of several logs with the work of their journal, on a failing disk.

use std::sync::mpsc::channel;
use std::task::{Context, Poll, Waker};
use std::thread;

use futures_util::future::BoxFuture;
use littleraft::internal::RealHost;
use littleraft_core::{Entry, EntryKind, HardState, Identity, LogId, SnapshotMeta, Write};
use littleraft_test_support::fixtures::{pack_files, release_texts, unpack_files};
use littleraft_test_support::{FaultyDisk, Watchdog, seeds};
use littleraft_testing::internal::disk::{Failure, SimDisk};
use littleraft_testing::internal::executor::Executor;
use littleraft_testing::internal::random::{Random, mix};
use littleraft_wal::{Disk, Options, RealDisk, Wal};

use super::*;

const GROUPS: u64 = 3;
const SMALL_TRIM_BYTES: usize = 4 << 10;

/// The entry of a group at `index`. A few are too large for the journal.
fn entry(group: u64, index: u64) -> Entry {
    let hash = mix(index * GROUPS + group);
    let payload =
        vec![hash as u8; if hash.is_multiple_of(50) { 33 << 10 } else { hash as usize % 600 }];
    let (position, checksum) = (LogId::new(index, 1), crc32c::crc32c(&payload));
    let kind = EntryKind::Command;
    Entry { position, proposal: 0, kind, time: 0, checksum, payload: payload.into() }
}

/// The write of that entry, whose term shows whether its hard state has survived too.
fn write(group: u64, index: u64) -> Write {
    let base = |at| SnapshotMeta { position: LogId::new(at, 1), ..SnapshotMeta::default() };
    Write {
        id: 0,
        hard_state: HardState { current_term: index, ..HardState::default() },
        base: (index > 20 && index.is_multiple_of(7)).then(|| base(index - 20).into()),
        entries: [entry(group, index)].into(),
    }
}

enum Log {
    Closed,
    Idle(Wal),
    Appending(BoxFuture<'static, (Wal, Result<(), WalError>)>),
}

/// A host whose tasks only run when the test calls them.
struct Process<'a> {
    journal: HostJournal,
    /// The last acknowledged index of each group.
    acknowledged: &'a mut [u64; GROUPS as usize],
}

impl<'a> Process<'a> {
    fn start(
        disk: Arc<dyn Disk>,
        root: &Path,
        seed: u64,
        acknowledged: &'a mut [u64; GROUPS as usize],
    ) -> Option<Self> {
        let (directory, _lock) = Directory::open(disk, root).ok()?;
        let host = Executor::new(seed, RealHost.now(), SimDisk::default()).host(|_| {});
        let journal = HostJournal::start(
            Arc::new(WithoutTasks(host)),
            directory,
            Directory::data_dirs,
            SMALL_TRIM_BYTES,
        );
        Some(Self { journal, acknowledged })
    }

    /// Opens a log, and checks that it has all acknowledged writes.
    fn open(&mut self, group: u64) -> Option<Wal> {
        let directory = &self.journal.directory;
        self.journal.prepare(&directory.data_dir(group)).ok()?;
        let options =
            Options { segment_bytes: 8 << 10, is_frugal: group > 0, ..Options::default() };
        let identity = Identity { cluster: 1, replica: 1.into(), directory_id: group + 1 };
        let source = self.journal.log_source(Arc::new(|| false));
        let opened =
            source.open(directory.disk().clone(), &directory.data_dir(group), options, &identity);
        let (wal, log) = match opened {
            Err(WalError::Io { .. } | WalError::DiskFull { .. }) => return None,
            other => other.unwrap(),
        };
        let (last, acknowledged) = (log.restored.last, &mut self.acknowledged[group as usize]);
        assert!(last >= *acknowledged, "group {group} ends at {last}, not at {acknowledged}");
        assert_eq!(log.restored.hard_state.current_term, last);
        *acknowledged = last;
        check_entries(&wal, group, log.restored.base.position.index + 1, last);
        Some(wal)
    }

    fn run(&mut self, random: &mut Random) {
        let mut logs = [const { Log::Closed }; GROUPS as usize];
        for _ in 0..random.below(1000) {
            let group = random.below(GROUPS);
            let log = &mut logs[group as usize];
            *log = self.step_log(group, std::mem::replace(log, Log::Closed), random);
            if let Some(journal) = &self.journal.running {
                match random.below(100) {
                    0..30 => close_on_failure(journal, journal.append()),
                    30 => close_on_failure(journal, journal.maintain()),
                    31 => drop(journal.trim()),
                    _ => {}
                }
            }
        }
        if random.chance_permille(200) {
            drop(logs);
            self.journal.stop();
        }
    }

    fn step_log(&mut self, group: u64, log: Log, random: &mut Random) -> Log {
        match log {
            Log::Closed => self.open(group).map_or(Log::Closed, Log::Idle),
            Log::Idle(wal) => self.start_work(group, wal, random),
            Log::Appending(mut append) => {
                match append.poll_unpin(&mut Context::from_waker(Waker::noop())) {
                    Poll::Pending => Log::Appending(append),
                    Poll::Ready((wal, Ok(()))) => {
                        self.acknowledged[group as usize] += 1;
                        Log::Idle(wal)
                    }
                    Poll::Ready((wal, Err(WalError::NoSpace { .. }))) => Log::Idle(wal),
                    Poll::Ready((_, Err(_))) => Log::Closed,
                }
            }
        }
    }

    fn start_work(&self, group: u64, mut wal: Wal, random: &mut Random) -> Log {
        let last = self.acknowledged[group as usize];
        let result = match (random.below(100), self.journal.running.clone()) {
            (0, _) => return Log::Closed,
            (1, _) => wal.leave_journal(),
            (2..5, _) => wal.checkpoint(),
            (5..10, _) => wal.maintenance().map(drop),
            (10..15, _) if last > 0 => {
                check_entries(&wal, group, last, last);
                Ok(())
            }
            (15..50, Some(journal)) if !wal.is_in_journal() => wal.join_journal(journal),
            _ => {
                return Log::Appending(Box::pin(async move {
                    let appended = wal.append_shared(&[&write(group, last + 1)], yield_now()).await;
                    (wal, appended.map(drop))
                }));
            }
        };
        if result.is_ok() { Log::Idle(wal) } else { Log::Closed }
    }
}

fn check_entries(wal: &Wal, group: u64, first: u64, last: u64) {
    let found = wal.reader().read(first, last, usize::MAX).unwrap();
    assert!(found.into_iter().eq((first..=last).map(|index| entry(group, index))));
}

/// Drops each task instead of running it.
struct WithoutTasks(Arc<dyn Host>);

impl Host for WithoutTasks {
    fn now(&self) -> littleraft::internal::Clocks {
        self.0.now()
    }

    fn random(&self) -> u64 {
        self.0.random()
    }

    fn sleep_until(&self, deadline: littleraft_core::Instant) -> BoxFuture<'static, ()> {
        self.0.sleep_until(deadline)
    }

    fn spawn(&self, _: TaskKind, _: littleraft::internal::Task) -> std::io::Result<()> {
        Ok(())
    }

    fn has_threads(&self) -> bool {
        false
    }
}

#[test]
fn groups_keep_their_writes_on_a_failing_disk() {
    let root = Path::new("/host");
    for seed in seeds(40) {
        println!("seed {seed}");
        let (disk, mut random) = (SimDisk::default(), Random::new(seed));
        let mut acknowledged = [0; GROUPS as usize];
        for _ in 0..6 {
            // An early failure interrupts the replay.
            let operations = random.pick(&[30, 500, 500]);
            disk.fail_after(
                random.below(operations),
                random.pick(&[Failure::Power, Failure::Error]),
            );
            disk.set_free_space(random.chance_permille(200).then(|| random.below(100 << 10)));
            let process =
                Process::start(Arc::new(disk.clone()), root, random.next(), &mut acknowledged);
            process.into_iter().for_each(|mut process| process.run(&mut random));
            if disk.has_lost_power() || random.chance_permille(500) {
                disk.cut_power(&mut random);
            } else {
                disk.restart_process();
            }
        }
        disk.set_free_space(None);
        let mut process = Process::start(Arc::new(disk), root, 0, &mut acknowledged).unwrap();
        assert!((0..GROUPS).all(|group| process.open(group).is_some()));
    }
}

/// Returns the files of a killed host, each of whose groups has three entries in the journal.
fn killed_host() -> String {
    let dir = tempfile::tempdir().unwrap();
    let mut acknowledged = [0; GROUPS as usize];
    let mut process = Process::start(Arc::new(RealDisk), dir.path(), 1, &mut acknowledged).unwrap();
    let journal = process.journal.running.clone().unwrap();
    for group in 0..GROUPS {
        let mut wal = process.open(group).unwrap();
        wal.join_journal(journal.clone()).unwrap();
        for index in 1..=3 {
            let writes = [&write(group, index)];
            let mut append = wal.append_shared(&writes, async {}).boxed();
            assert!((&mut append).now_or_never().is_none());
            journal.append().unwrap();
            append.now_or_never().unwrap().unwrap();
        }
    }
    pack_files(dir.path())
}

#[test]
fn journal_of_each_release_is_replayed() {
    for fixture in release_texts("journal", killed_host) {
        let dir = tempfile::tempdir().unwrap();
        unpack_files(&fixture, dir.path());
        let mut acknowledged = [3; GROUPS as usize];
        let process = Process::start(Arc::new(RealDisk), dir.path(), 2, &mut acknowledged);
        let mut process = process.unwrap();
        assert!((0..GROUPS).all(|group| process.open(group).is_some()));
    }
}

#[test]
fn maintenance_does_not_wait_for_an_append() {
    let _watchdog = Watchdog::start();
    let disk = FaultyDisk::in_memory();
    let journal = Journal::create(Arc::new(disk.clone()), "journal".as_ref(), 1, 1 << 20).unwrap();
    let maintainer = Arc::downgrade(&journal);
    let (sender, maintained) = channel();
    disk.before_append(move |_| {
        let (journal, sender) = (maintainer.upgrade().unwrap(), sender.clone());
        thread::spawn(move || sender.send(journal.maintain())).join().unwrap().unwrap();
        Ok(())
    });
    journal.append().unwrap();
    maintained.try_recv().unwrap().unwrap();
}

//! Runs a replica as a group, with its host's journal, limits and shared threads.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use littleraft::internal::{Host, RealHost, Tuning};
use littleraft_groups::internal::{Directory, HostJournal, Limits};
use littleraft_groups::{Error, Options};
use littleraft_testing::internal::disk::{LOG_DIR, SimDisk};
use littleraft_testing::internal::executor::Executor;

/// The directory of the host, which contains the journal.
pub(crate) const HOST_DIR: &str = "/host";

/// The thread on which the log worker runs. It must not block its Raft thread.
#[derive(Clone, Default)]
pub(crate) struct LogThread(Arc<Flags>);

#[derive(Default)]
struct Flags {
    is_shared: AtomicBool,
    may_block: AtomicBool,
    wants_to_block: AtomicBool,
}

impl LogThread {
    /// Chooses the thread of the next poll, and returns whether that poll may block.
    pub(crate) fn begin_poll(&self) -> bool {
        let Flags { is_shared, may_block, wants_to_block } = &*self.0;
        may_block.store(wants_to_block.swap(false, Relaxed) || !is_shared.load(Relaxed), Relaxed);
        may_block.load(Relaxed)
    }

    fn request_blocking(&self) -> bool {
        let must_move = !self.0.may_block.load(Relaxed);
        self.0.wants_to_block.store(must_move, Relaxed);
        must_move
    }
}

/// Starts the journal of a process, and returns `tuning` with everything that a group shares.
pub(crate) fn start_host(
    host: Arc<dyn Host>,
    disk: &SimDisk,
    trim_bytes: usize,
    thread: LogThread,
    tuning: Tuning,
) -> Tuning {
    // After a failure of the disk, the replica's own start fails too, or it needs no journal.
    let Ok(journal) = start_journal(host.clone(), disk, trim_bytes) else { return tuning };
    thread.0.is_shared.store(true, Relaxed);
    let group = Limits::new(&Options::new(0, "", HOST_DIR), host).tuning();
    Tuning {
        log: journal.log_source(Arc::new(move || thread.request_blocking())),
        is_on_common_disk: group.is_on_common_disk,
        turns: group.turns,
        request_budget: group.request_budget,
        message_budget: group.message_budget,
        ..tuning
    }
}

/// Starts and stops a host, as an operator does before a tool may read its data directories.
pub(crate) fn complete_log(disk: &SimDisk) {
    let host = Executor::new(1, RealHost.now(), disk.clone());
    start_journal(host.host(|_| {}), disk, 4 << 10).expect("disk should work").stop();
}

fn start_journal(
    host: Arc<dyn Host>,
    disk: &SimDisk,
    trim_bytes: usize,
) -> Result<HostJournal, Error> {
    let (directory, _lock) = Directory::open(Arc::new(disk.clone()), HOST_DIR.as_ref())?;
    let journal = HostJournal::start(host, directory, |_| Ok(vec![LOG_DIR.into()]), trim_bytes);
    journal.prepare(LOG_DIR.as_ref())?;
    Ok(journal)
}

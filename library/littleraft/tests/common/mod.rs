//! Shared test helpers, including a state machine that stores every command and an in-memory
//! cluster.
#![allow(dead_code, missing_docs)]

pub mod durable;
pub mod faulty_disk;
pub mod filter;
pub mod hosts;
pub mod log;
pub mod proxy;
pub mod store;
pub mod straggler;

use std::io::{self, Read, Write as _};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::str::{self, FromStr};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Once};
use std::time::{Duration, Instant};
use std::{fs, panic, thread};

use littleraft::config::{Config, Timing};
use littleraft::disk::{Disk, MemoryDisk, RealDisk};
use littleraft::error::{
    ChangeError, MembersError, ProposeError, StartError, Unavailable, UnknownCause,
};
use littleraft::membership::{MemberChange, Membership, ReplicaId};
use littleraft::raw::{Bytes, Encoding, InMemory, LeaderQuery, RawStateMachine};
use littleraft::request::{Committed, ProposeOptions};
use littleraft::status::State;
use littleraft::transport::MemoryCluster;
use littleraft::{Builder, Context, Replica};

/// The timeout for every expected event. It only detects hangs.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns a builder whose request timeout is long enough for several elections on a busy host.
pub fn test_builder<M: RawStateMachine>(id: u64) -> Builder<M> {
    omit_backtraces_of_injected_panics();
    Replica::builder(id).config(test_config(|_| {}))
}

/// Returns the configuration of [`test_builder`], with the changes that `change` makes.
pub fn test_config(change: impl FnOnce(&mut Config)) -> Config {
    let mut config = Config::default();
    config.timeout = TIMEOUT / 2;
    change(&mut config);
    config
}

/// Printing a backtrace takes seconds on a busy host, and blocks all other panicking threads.
fn omit_backtraces_of_injected_panics() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        let default_hook = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if info.to_string().contains("injected panic") {
                eprintln!("{info}");
            } else {
                default_hook(info);
            }
        }));
    });
}

/// Returns the timing for tests in which replicas must detect a failure or restart. Other tests use
/// [`TestCluster::new`].
pub fn timing() -> Timing {
    timing_with_election(Duration::from_millis(500))
}

/// Returns the timing for waits of many election timeouts, during which an election is harmless.
pub fn short_timing() -> Timing {
    timing_with_election(Duration::from_millis(150))
}

fn timing_with_election(election: Duration) -> Timing {
    Timing {
        heartbeat: Duration::from_millis(20),
        election,
    }
}

/// A state machine that stores every command and responds with the total count.
///
/// Three commands are special: `slow` sleeps for the duration in the `slow` field, `stuck` blocks
/// while the `stuck` flag is set, and `panic` panics unless the `mended` flag is set. The leader
/// query `count` returns the number of commands.
#[derive(Default)]
pub struct Journal {
    pub commands: Vec<String>,
    pub slow: Duration,
    pub stuck: Arc<AtomicBool>,
    /// Whether a `stuck` command has started.
    pub is_stuck: Arc<AtomicBool>,
    /// The number of restored snapshots, not counting the empty initial state.
    pub restored: u64,
    pub mended: bool,
}

impl RawStateMachine for Journal {
    type Kind = InMemory;
    type Command = Bytes;
    type Response = usize;
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;
    const RESPONSE_ENCODING: Option<Encoding<usize>> = Some(Encoding {
        encode: |count| Ok(count.to_string().into()),
        decode: |bytes| usize::from_str(&String::from_utf8_lossy(bytes)).map_err(io::Error::other),
    });

    fn apply(&mut self, command: Bytes, _: &Context) -> io::Result<usize> {
        let command = String::from_utf8_lossy(&command).into_owned();
        match command.as_str() {
            "slow" => thread::sleep(self.slow),
            "panic" if !self.mended => panic!("injected panic"),
            "stuck" => {
                self.is_stuck.store(true, Ordering::SeqCst);
                while self.stuck.load(Ordering::SeqCst) {
                    thread::sleep(Duration::from_millis(1));
                }
            }
            _ => {}
        }
        self.commands.push(command);
        Ok(self.commands.len())
    }

    fn snapshot(&self) -> io::Result<Vec<u8>> {
        Ok(self.commands.join("\n").into_bytes())
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut text = String::new();
        snapshot.read_to_string(&mut text)?;
        self.commands = text.lines().map(str::to_owned).collect();
        self.restored += u64::from(!self.commands.is_empty());
        Ok(())
    }

    fn handle_query(&self, query: &LeaderQuery) -> Bytes {
        if query.query == "count" {
            return self.commands.len().to_string().into();
        }
        let (from, term) = (query.from.replica, query.term);
        let text = String::from_utf8_lossy(&query.query);
        format!("{from} asks {text} in term {term}").into()
    }
}

/// Returns a single-use factory for a prepared state machine.
pub fn prepared<M: Send>(machine: M) -> impl FnMut() -> M + Send {
    let mut machine = Some(machine);
    move || machine.take().expect("factory should be called only once")
}

/// Waits until `condition` returns a value. Panics after `TIMEOUT`.
#[track_caller]
pub fn until<T>(what: &str, mut condition: impl FnMut() -> Option<T>) -> T {
    let started_at = Instant::now();
    loop {
        if let Some(found) = condition() {
            return found;
        }
        assert!(
            started_at.elapsed() < TIMEOUT,
            "timed out waiting for: {what}"
        );
        thread::sleep(Duration::from_millis(2));
    }
}

/// Runs a check that depends on real time, such as the absence of an election. A failure is final,
/// unless an independent thread observed that the host stalled this process or its disk during the
/// check. The result is then discarded, because a replica must step down in that case.
pub fn check_without_stall(mut check: impl FnMut() -> Result<(), String>) {
    const STALL: Duration = Duration::from_millis(100);
    let dir = Dir::new("stall");
    fs::create_dir(&dir.0).expect("directory should be creatable");
    until("a check during which the host does not stall", || {
        let mut file = fs::File::create(dir.0.join("probe")).expect("file should be creatable");
        let (running, ended) = channel::<()>();
        let mut woke_at = Instant::now();
        let has_stalled = thread::spawn(move || {
            loop {
                let wait = ended.recv_timeout(STALL / 10);
                let synced = file.write_all(&[0]).and_then(|()| file.sync_data());
                synced.expect("disk should work");
                let is_late = woke_at.elapsed() > STALL;
                if is_late || wait == Err(RecvTimeoutError::Disconnected) {
                    return is_late;
                }
                woke_at = Instant::now();
            }
        });
        let result = check();
        drop(running);
        let has_stalled = has_stalled.join().expect("thread should not panic");
        if let Err(failure) = &result {
            assert!(has_stalled, "{failure}");
            println!("the host stalled, so this result is discarded: {failure}");
        }
        result.ok()
    });
}

/// Returns an error if an election has taken place since `term`.
pub fn check_term<M: RawStateMachine>(replica: &Replica<M>, term: u64) -> Result<(), String> {
    match replica.status().term {
        current if current == term => Ok(()),
        current => Err(format!("an election changed term {term} to {current}")),
    }
}

/// A watchdog for the whole test. If the test hangs, for example in a `stop` that never returns,
/// the watchdog prints a message and exits the process.
pub struct Watchdog(Option<Sender<()>>);

impl Watchdog {
    pub fn new() -> Self {
        const LIMIT: Duration = Duration::from_secs(300);
        let (alive, ended) = channel::<()>();
        let test = thread::current().name().unwrap_or("a test").to_owned();
        thread::spawn(move || {
            if ended.recv_timeout(LIMIT) == Err(RecvTimeoutError::Timeout) {
                // Write to stderr directly, because the test harness would capture the output of
                // `eprintln!`.
                let _ = writeln!(io::stderr(), "{test} is still running after {LIMIT:?}");
                std::process::exit(101);
            }
        });
        Self(Some(alive))
    }
}

/// An in-memory cluster whose replicas can be stopped and restarted.
pub struct TestCluster {
    pub hub: MemoryCluster,
    pub disks: Vec<MemoryDisk>,
    pub replicas: Vec<Option<Replica<Journal>>>,
    /// This field must be dropped last.
    _watchdog: Watchdog,
}

impl TestCluster {
    /// Starts a cluster whose leader changes only by a leadership transfer.
    pub fn new(count: u64) -> Self {
        Self::with(count, |builder| builder)
    }

    /// Like [`new`](Self::new), with changes to each builder.
    pub fn with(count: u64, adjust: impl Fn(Builder<Journal>) -> Builder<Journal>) -> Self {
        let cluster = Self::with_elections(count, adjust);
        // A sole voter never loses its leadership.
        if count > 1 {
            cluster.disable_elections();
        }
        cluster
    }

    /// Starts a cluster for a test that needs an election timeout to expire, for example so that a
    /// follower learns of its removal. On a busy host, its leader can change at any time.
    pub fn with_elections(
        count: u64,
        adjust: impl Fn(Builder<Journal>) -> Builder<Journal>,
    ) -> Self {
        let mut cluster = Self {
            hub: MemoryCluster::new(),
            disks: (0..count).map(|_| MemoryDisk::new()).collect(),
            replicas: (0..count).map(|_| None).collect(),
            _watchdog: Watchdog::new(),
        };
        for id in 1..=count {
            cluster.start_with(id, Journal::default(), &adjust);
        }
        cluster.running().for_each(await_entry);
        cluster
    }

    /// Sets an election timeout that is longer than any wait.
    pub fn disable_elections(&self) {
        let long = timing_with_election(2 * TIMEOUT);
        until("the long timeout is committed", || {
            outcome(self.at(self.leader()).set_timing(long)).ok()
        });
        until("all replicas use the long timeout", || {
            let mut statuses = self.running().map(Replica::status);
            statuses.all(|status| status.timing == long).then_some(())
        });
    }

    pub fn builder(&self, id: u64) -> Builder<Journal> {
        test_builder::<Journal>(id)
            .members((1..=self.disks.len() as u64).map(|id| (id, id.to_string())))
            .timing(timing())
            .disk(self.disks[id as usize - 1].clone())
            .cluster(self.hub.link(id))
    }

    pub fn start_with(
        &mut self,
        id: u64,
        machine: Journal,
        adjust: impl Fn(Builder<Journal>) -> Builder<Journal>,
    ) {
        let replica = adjust(self.builder(id))
            .start(prepared(machine))
            .expect("replica should start");
        self.replicas[id as usize - 1] = Some(replica);
    }

    pub fn start(&mut self, id: u64) {
        self.start_with(id, Journal::default(), |builder| builder);
    }

    pub fn kill(&mut self, id: u64) {
        stop(self.replicas[id as usize - 1].take());
    }

    pub fn at(&self, id: u64) -> &Replica<Journal> {
        self.replicas[id as usize - 1]
            .as_ref()
            .expect("replica should be running")
    }

    pub fn running(&self) -> impl Iterator<Item = &Replica<Journal>> {
        self.replicas.iter().flatten()
    }

    /// Waits for a leader that a majority follows, and returns its id.
    pub fn leader(&self) -> u64 {
        until("a leader", || {
            let leader = self
                .running()
                .map(Replica::status)
                .filter(|status| status.state == State::Leader)
                .max_by_key(|status| status.term)?;
            let followers = self
                .running()
                .map(Replica::status)
                .filter(|status| status.leader == Some(leader.id) && status.term == leader.term)
                .count();
            (followers > self.replicas.len() / 2).then_some(leader.id.0)
        })
    }

    /// Waits for a replica that follows the leader, and returns its id.
    pub fn follower(&self) -> u64 {
        until("a follower", || {
            let leader = Some(ReplicaId(self.leader()));
            let mut all = self.running().map(Replica::status);
            let follower = all.find(|status| Some(status.id) != leader && status.leader == leader);
            follower.map(|status| status.id.0)
        })
    }
}

/// Waits for the outcome. Panics after `TIMEOUT`.
#[track_caller]
pub fn outcome<T, E>(pending: littleraft::Pending<T, E>) -> Result<T, E> {
    match pending.wait_timeout(TIMEOUT) {
        Ok(outcome) => outcome,
        Err(_) => panic!("timed out waiting for an operation"),
    }
}

/// Asserts that the replica cannot commit a command. The command may still be applied later.
#[track_caller]
pub fn assert_proposal_times_out(replica: &Replica<Journal>) {
    let options = ProposeOptions::new().timeout(Duration::from_millis(300));
    match response(replica.propose_with("times out".into(), options)) {
        Err(ProposeError::Unknown(UnknownCause::Timeout)) => {}
        // On a busy host, the timeout can expire before the command is sent.
        Err(ProposeError::Unavailable(Unavailable::NoLeader)) => {}
        other => panic!("expected a timeout, got {other:?}"),
    }
}

/// Removes or demotes voters. The leader rejects such a change, without any effect, while the
/// remaining voters are stalled, so this waits until it accepts the change.
#[track_caller]
pub fn reduce_voters<M: RawStateMachine>(through: &Replica<M>, change: MemberChange) -> Membership {
    use ChangeError::{NoEligibleLeader, NoQuorum};
    until("the remaining voters can commit", || {
        match outcome(through.change_members(change.clone())) {
            Err(MembersError::Rejected(NoQuorum(_) | NoEligibleLeader)) => None,
            result => Some(result.expect("change should succeed")),
        }
    })
}

/// Waits until the replica has entered its cluster, which needs all initial members to be running.
#[track_caller]
pub fn await_entry<M: RawStateMachine>(replica: &Replica<M>) {
    outcome(replica.started()).expect("replica should enter its cluster");
}

/// Waits until the replica has entered its cluster, or has failed to. Panics after `TIMEOUT`.
pub fn await_start<M: RawStateMachine>(replica: Replica<M>) -> Result<Replica<M>, StartError> {
    outcome(replica.started()).map(|()| replica)
}

/// Waits for the response of an applied command. Panics after `TIMEOUT`.
pub fn response<R, E>(pending: littleraft::Pending<Committed<R>, E>) -> Result<R, E> {
    outcome(pending).map(|committed| committed.response)
}

/// Stops replicas, and waits until their disks and addresses can be used again.
pub fn stop<M: RawStateMachine>(replicas: impl IntoIterator<Item = Replica<M>>) {
    let ends: Vec<_> = replicas.into_iter().map(|replica| replica.stop()).collect();
    for end in ends {
        let _it_may_have_failed_before = outcome(end);
    }
}

/// A directory for one test, deleted when this value is dropped.
pub struct Dir(pub PathBuf);

impl Dir {
    pub fn new(name: &str) -> Self {
        static CREATED: AtomicU32 = AtomicU32::new(0);
        let (process, number) = (std::process::id(), CREATED.fetch_add(1, Ordering::Relaxed));
        let dir = std::env::temp_dir().join(format!("little-raft-{name}-{process}-{number}"));
        let _ = fs::remove_dir_all(&dir);
        Self(dir)
    }
}

impl Drop for Dir {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
        // Also remove the member file, which a replica creates next to its data directory.
        let _ = fs::remove_file(self.0.with_extension("member"));
    }
}

/// Returns members with currently unused ports. The ports are below the ephemeral range, because an
/// outgoing connection could otherwise take a port while its replica is down.
pub fn members(count: u64) -> Vec<(u64, String)> {
    static SEARCHES: AtomicU32 = AtomicU32::new(0);
    let begin = std::process::id().wrapping_mul(37);
    let addresses = (0..4_000).map(|_| {
        let search = SEARCHES.fetch_add(1, Ordering::Relaxed);
        format!("127.0.0.1:{}", 5_000 + begin.wrapping_add(search) % 4_000)
    });
    let free = addresses.filter(|address| TcpListener::bind(address).is_ok());
    let members: Vec<(u64, String)> = (1..=count).zip(free).collect();
    assert_eq!(
        members.len() as u64,
        count,
        "not enough free loopback ports"
    );
    members
}

/// Overwrites part of a file in place.
pub fn overwrite(path: &Path, offset: u64, bytes: &[u8]) {
    let file = RealDisk.open(path).expect("file should exist");
    file.write_at(bytes, offset).expect("write should succeed");
}

/// Copies a directory and its contents.
pub fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("directory should be created");
    for entry in fs::read_dir(from).expect("directory should exist") {
        let name = entry.expect("directory should be readable").file_name();
        let (from, to) = (from.join(&name), to.join(&name));
        if from.is_dir() {
            copy_dir(&from, &to);
        } else {
            fs::copy(from, to).expect("file should be copied");
        }
    }
}

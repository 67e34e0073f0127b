//! Shared test helpers, including a state machine that stores every command.
#![allow(dead_code, missing_docs)]

pub mod durable;
pub mod faulty_disk;
pub mod filter;
pub mod hosts;
pub mod journals;
pub mod log;
pub mod proxy;
pub mod store;
pub mod straggler;
pub mod time;

use std::io::{self, Read, Write as _};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::str::{self, FromStr};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Once};
use std::time::Duration;
use std::{fs, panic, thread};

use littleraft::config::{Config, Timing};
use littleraft::disk::{Disk, RealDisk};
use littleraft::error::{
    ChangeError, MembersError, ProposeError, StartError, Unavailable, UnknownCause,
};
use littleraft::membership::{MemberChange, Membership};
use littleraft::raw::{Bytes, Encoding, InMemory, LeaderQuery, RawStateMachine};
use littleraft::request::{Committed, ProposeOptions};
use littleraft::{Builder, Context, Replica};

// Not every test binary uses each fixture.
#[allow(unused_imports)]
pub use self::journals::Journals;
pub use self::time::VirtualTime;

/// The timeout for every expected event. It only detects hangs.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns a builder whose request timeout is long enough for several elections on a busy host. If
/// this thread has a [`VirtualTime`], the replica runs on that.
pub fn test_builder<M: RawStateMachine>(id: u64) -> Builder<M> {
    test_builder_on(id, id)
}

/// Like [`test_builder`], for a replica whose id may differ from that of its simulated host.
pub fn test_builder_on<M: RawStateMachine>(host: u64, id: u64) -> Builder<M> {
    omit_backtraces_of_injected_panics();
    let builder = Replica::builder(id).config(test_config(|_| {}));
    match VirtualTime::current() {
        Some(cluster) => cluster.attach(host, builder),
        None => builder,
    }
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

/// Returns the timing for tests in which replicas must detect a failure or restart.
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
        let from = query.from.replica;
        let term = query.term;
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
    let started_at = time::now();
    loop {
        if let Some(found) = condition() {
            return found;
        }
        assert!(
            time::now() - started_at < TIMEOUT,
            "timed out waiting for: {what}"
        );
        time::sleep(Duration::from_millis(2));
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

    /// Returns a watchdog, unless this thread has a [`VirtualTime`], which has its own.
    pub fn unless_virtual() -> Option<Self> {
        (!time::is_virtual()).then(Self::new)
    }
}

/// Waits for the outcome. Panics after `TIMEOUT`.
#[track_caller]
pub fn outcome<T, E>(pending: littleraft::Pending<T, E>) -> Result<T, E> {
    time::timeout(TIMEOUT, pending).expect("operation should not time out")
}

/// Asserts that the replica cannot commit a command. The command may still be applied later.
#[track_caller]
pub fn assert_proposal_times_out(replica: &Replica<Journal>) {
    let options = ProposeOptions::new().timeout(Duration::from_millis(300));
    match response(replica.propose_with("times out".into(), options)) {
        Err(ProposeError::Unknown(UnknownCause::Timeout)) => {}
        // On a busy host with real threads, the timeout can expire before the command is sent.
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
        let process = std::process::id();
        let number = CREATED.fetch_add(1, Ordering::Relaxed);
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
///
/// On virtual time, the addresses are fixed, because the simulated network opens no ports.
pub fn members(count: u64) -> Vec<(u64, String)> {
    static SEARCHES: AtomicU32 = AtomicU32::new(0);
    if time::is_virtual() {
        return Vec::from_iter((1..=count).map(|id| (id, format!("127.0.0.1:{}", 7_000 + id))));
    }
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
        let from = from.join(&name);
        let to = to.join(&name);
        if from.is_dir() {
            copy_dir(&from, &to);
        } else {
            fs::copy(from, to).expect("file should be copied");
        }
    }
}

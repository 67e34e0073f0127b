//! Slow links. A transfer that takes longer than an election timeout must not cause an election.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use crate::common::{
    Journal, Watchdog, check_term, check_without_stall, members, test_builder, test_config, timing,
    until,
};
use littleraft::Replica;
use littleraft::disk::MemoryDisk;
use littleraft::status::State;

const BYTES_PER_SECOND: u32 = 10_000_000 / 8;
/// One entry takes longer than an election timeout.
const ENTRY_BYTES: usize = 800 << 10;
/// The amount of data to transfer, in MiB. It is twice the limit on data in flight.
const MIB: usize = 8;

/// `LITTLE_RAFT_LINK_MIB` sets the amount of data.
#[test]
fn p53_slow_link_does_not_cause_election() {
    check_without_stall(replicate_over_slow_links);
}

fn replicate_over_slow_links() -> Result<(), String> {
    let _watchdog = Watchdog::new();
    let (public, private) = (members(3), members(3));
    for ((_, public), (_, private)) in public.iter().zip(&private) {
        narrow(public, private.clone());
    }
    let cluster: Vec<Replica<Journal>> = private
        .iter()
        .map(|(id, address)| {
            let builder = test_builder::<Journal>(*id)
                .members(public.clone())
                .listen(address)
                .disk(MemoryDisk::new())
                .timing(timing())
                .config(test_config(|config| config.timeout = Duration::MAX));
            builder
                .start(Journal::default)
                .expect("replica should start")
        })
        .collect();
    let leader = until("a leader", || {
        let leads = |replica: &&Replica<Journal>| replica.status().state == State::Leader;
        cluster.iter().find(leads)
    });
    let term = leader.status().term;
    let mib = std::env::var("LITTLE_RAFT_LINK_MIB").ok();
    let mib = mib.map_or(MIB, |text| {
        text.parse()
            .expect("LITTLE_RAFT_LINK_MIB should be a number")
    });
    let pending: Vec<_> = (0..(mib << 20) / ENTRY_BYTES)
        .map(|_| leader.propose(vec![b'x'; ENTRY_BYTES].into()))
        .collect();
    for (index, pending) in pending.into_iter().enumerate() {
        assert_eq!(pending.wait(), Ok(index + 1));
    }
    for replica in &cluster {
        until("all entries are applied", || {
            let status = replica.status();
            (status.applied >= leader.status().committed).then_some(())
        });
        check_term(replica, term)?;
    }
    Ok(())
}

/// Forwards connections from `public` to `private`. All data sent to `private` shares one slow
/// link. As on a real link, small messages on one connection can be interleaved with chunks of data
/// on another connection.
fn narrow(public: &str, private: String) {
    let listener = TcpListener::bind(public).expect("port should be free");
    let link = Arc::new(Link(Mutex::new(Instant::now())));
    thread::spawn(move || {
        for dialer in listener.incoming().flatten() {
            let (private, link) = (private.clone(), Arc::clone(&link));
            thread::spawn(move || relay(&dialer, &private, &link));
        }
    });
}

fn relay(dialer: &TcpStream, private: &str, link: &Link) {
    let Ok(acceptor) = TcpStream::connect(private) else {
        return;
    };
    thread::scope(|scope| {
        scope.spawn(|| carry(dialer, &acceptor, |bytes| link.pass(bytes)));
        carry(&acceptor, dialer, |_| ());
    });
}

/// The time at which the link will have transferred all the data that has been queued so far.
struct Link(Mutex<Instant>);

impl Link {
    fn pass(&self, bytes: usize) {
        let passed = {
            let mut free = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            let takes = Duration::from_secs(1) * bytes as u32 / BYTES_PER_SECOND;
            *free = (*free).max(Instant::now()) + takes;
            *free
        };
        thread::sleep(passed.saturating_duration_since(Instant::now()));
    }
}

fn carry(mut from: &TcpStream, mut to: &TcpStream, pass: impl Fn(usize)) {
    let mut chunk = [0; 4 << 10];
    while let Ok(bytes @ 1..) = from.read(&mut chunk) {
        pass(bytes);
        if to.write_all(&chunk[..bytes]).is_err() {
            break;
        }
    }
    // If one end closes, the other is closed too.
    let _ = from.shutdown(Shutdown::Both);
    let _ = to.shutdown(Shutdown::Both);
}

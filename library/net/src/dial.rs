//! Establishes a connection by selecting the peer's address, resolving it and racing several
//! attempts. Each step is cancelled if the link is stopped or its address changes.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use crate::attempt::HandshakeError;
use crate::hello::{Greeting, HandshakeReply, Purpose};
use crate::link::{Connection, Link};
use crate::parallel_dial::{DialError, Limits, ParallelDial};
use crate::shared::{Shared, lock};
use crate::{DialOutcome, Reason, Rejection};

/// Returns a non-blocking connection to the link's peer that is ready for frames. On failure,
/// returns the rejection from the first address that responded, or else the last error.
pub(crate) fn dial(link: &Link, shared: &Shared) -> Result<Connection, DialError> {
    link.begins_to_dial();
    let addresses = lock(&shared.addresses).clone();
    let (mut rejected, mut last_error) = (None, io::ErrorKind::AddrNotAvailable.into());
    let found = addresses.find(link.peer, |address| {
        let (answered, rejection) = match dial_address(link, shared, address) {
            Ok(connection) => return DialOutcome::Wanted(connection),
            Err(DialError::Unreachable(error)) => {
                last_error = error;
                return DialOutcome::Nobody;
            }
            Err(DialError::Rejected(rejection)) => (DialOutcome::Nobody, rejection),
            Err(DialError::Another(rejection)) => (DialOutcome::Another, rejection),
        };
        let address = address.to_owned();
        rejected.get_or_insert(Rejection {
            address,
            ..rejection
        });
        answered
    });
    let (connection, address) =
        found.ok_or(rejected.map_or(DialError::Unreachable(last_error), DialError::Rejected))?;
    shared.handler.found(link.peer, &address);
    Ok(connection)
}

/// Dials every socket address that `address` resolves to.
fn dial_address(link: &Link, shared: &Shared, address: &str) -> Result<Connection, DialError> {
    let targets = resolve(address, || link.must_stop_dialing())
        .map_err(|error| io::Error::other(format!("cannot resolve {address}: {error}")))?;
    let greeting = Greeting {
        who: shared.me,
        wanted: link.peer,
        purpose: Purpose::Carry(link.class),
        address: lock(&shared.own_address).clone(),
    };
    let parallel_dial = ParallelDial::new(link, shared, &greeting, address, targets);
    let limits = Limits::from(&shared.options);
    let accepted = parallel_dial.run(limits, |answer| check(link, shared, answer))?;
    Ok(Connection {
        stream: Arc::new(accepted.dialed.stream),
        address: address.to_owned(),
        session: accepted.dialed.session,
    })
}

/// Resolves `address`, which happens on every dial. The lookup runs on its own thread because it
/// cannot be interrupted and must not delay shutdown.
fn resolve(address: &str, is_cancelled: impl Fn() -> bool) -> io::Result<Vec<SocketAddr>> {
    if let Ok(literal) = address.parse() {
        return Ok(vec![literal]);
    }
    let (answer, answered) = mpsc::channel();
    let name = address.to_owned();
    thread::Builder::new()
        .name("little-raft-resolve".into())
        .spawn(move || {
            let found = name.as_str().to_socket_addrs();
            let _ = answer.send(found.map(|addresses| addresses.collect()));
        })?;
    loop {
        match answered.recv_timeout(Duration::from_millis(50)) {
            Ok(found) => return found,
            Err(mpsc::RecvTimeoutError::Timeout) if !is_cancelled() => {}
            Err(_) => return Err(io::ErrorKind::TimedOut.into()),
        }
    }
}

/// Queries the other members for the addresses reported to them. If the peer has moved, it may have
/// contacted one of them.
pub(crate) fn query_others(link: &Link, shared: &Shared) {
    /// Short timeouts, so that another failed host does not delay reconnecting if the peer returns
    /// in the meantime.
    const LIMITS: Limits = Limits {
        connect: Duration::from_millis(200),
        handshake: Duration::from_millis(400),
    };
    let greeting = Greeting::of_unknown_peer(shared.me.replica, Purpose::Identify);
    let others = lock(&shared.addresses).of_others([link.peer, shared.me.replica]);
    for address in others.iter().take_while(|_| !link.is_called()) {
        let deadline = Instant::now() + LIMITS.connect;
        let targets =
            resolve(address, || link.is_called() || Instant::now() >= deadline).unwrap_or_default();
        let parallel_dial = ParallelDial::new(link, shared, &greeting, address, targets);
        // Members that do not respond are skipped.
        let _ = parallel_dial.run(LIMITS, |answer| {
            if let HandshakeReply::Welcome(who, moved) = answer {
                if who.cluster == shared.me.cluster {
                    shared.record_addresses(moved);
                }
            }
            Ok(())
        });
    }
}

/// Checks that the expected replica accepted the connection.
fn check(link: &Link, shared: &Shared, answer: HandshakeReply) -> Result<(), HandshakeError> {
    match answer {
        HandshakeReply::Rejected(text) => Err(Reason::ByPeer(text).into()),
        HandshakeReply::Another(text) => Err(HandshakeError::Another(text)),
        HandshakeReply::Welcome(who, _) if who.cluster != shared.me.cluster => {
            Err(Reason::OtherCluster {
                ours: shared.me.cluster,
                theirs: who.cluster,
            }
            .into())
        }
        HandshakeReply::Welcome(who, _) if who.replica != link.peer => Err(Reason::OtherReplica {
            wanted: link.peer,
            found: who.replica,
        }
        .into()),
        HandshakeReply::Welcome(_, moved) => {
            shared.record_addresses(moved);
            Ok(())
        }
    }
}

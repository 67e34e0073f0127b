//! Makes a connection: finds the peer's address, resolves the name, and lets several attempts race. Each step ends early when the
//! link is stopped or its address changes.

use std::io;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use rustix::net::sockopt;

use crate::attempt::HandshakeError;
use crate::hello::{Answer, Greeting, Purpose};
use crate::link::{Connection, Link};
use crate::race::{DialError, Limits, Race};
use crate::shared::{Shared, lock};
use crate::{Answered, Reason, Refusal};

/// The time after which an idle connection is probed, and the interval between probes.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// Returns a connection to the link's peer that is ready for frames. Its socket never blocks. If there is none, returns the
/// refusal of the first address that answered, if any did.
pub(crate) fn dial(link: &Link, shared: &Shared) -> Result<Connection, Option<Refusal>> {
    link.begins_to_dial();
    let addresses = lock(&shared.addresses).clone();
    let mut refused = None;
    let found = addresses.find(link.peer, |address| {
        let (answered, refusal) = match dial_address(link, shared, address) {
            Ok(connection) => return Answered::Wanted(connection),
            Err(DialError::Unreachable) => return Answered::Nobody,
            Err(DialError::Refused(refusal)) => (Answered::Nobody, refusal),
            Err(DialError::Another(refusal)) => (Answered::Another, refusal),
        };
        let address = address.to_owned();
        refused.get_or_insert(Refusal { address, ..refusal });
        answered
    });
    let (connection, address) = found.ok_or(refused)?;
    shared.handler.found(link.peer, &address);
    Ok(connection)
}

/// Dials all that the name stands for.
fn dial_address(link: &Link, shared: &Shared, address: &str) -> Result<Connection, DialError> {
    let targets = resolve(link, address)?;
    let greeting = Greeting {
        who: shared.me,
        wanted: link.peer,
        purpose: Purpose::Carry(link.class),
        address: lock(&shared.own_address).clone(),
    };
    let race = Race::new(link, shared, &greeting, address, targets);
    let limits = Limits::from(&shared.options);
    let accepted = race.run(limits, |answer| check(link, shared, answer))?;
    Ok(Connection {
        stream: Arc::new(accepted.dialed.stream),
        address: address.to_owned(),
        session: accepted.dialed.session,
    })
}

/// Sets the options that both sides of a connection use. A connection can be idle for days. Keep-alive probes stop
/// firewalls from forgetting it, which would lose the first vote request after a leader's death.
pub(crate) fn set_socket_options(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    sockopt::set_socket_keepalive(stream, true)?;
    #[cfg(target_os = "linux")]
    {
        sockopt::set_tcp_keepidle(stream, KEEP_ALIVE)?;
        sockopt::set_tcp_keepintvl(stream, KEEP_ALIVE)?;
    }
    Ok(())
}

/// Resolves the address at each dial. The look-up can't be interrupted and stopping must not wait for it, so it has a
/// thread of its own.
fn resolve(link: &Link, address: &str) -> io::Result<Vec<SocketAddr>> {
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
            Err(mpsc::RecvTimeoutError::Timeout) if !link.must_stop_dialing() => {}
            Err(_) => return Err(io::ErrorKind::TimedOut.into()),
        }
    }
}

/// Asks the other members where all are. One of them may have heard from the peer, which has moved and can't be found.
pub(crate) fn ask_others(link: &Link, shared: &Shared) {
    /// Nobody may wait for a machine that is dead, too: the peer may come back meanwhile.
    const LIMITS: Limits = Limits {
        connect: Duration::from_millis(200),
        handshake: Duration::from_millis(400),
    };
    let greeting = Greeting::of_unknown_peer(shared.me.replica, Purpose::Identify);
    let others = lock(&shared.addresses).of_others([link.peer, shared.me.replica]);
    for address in others.iter().take_while(|_| !link.is_called()) {
        let targets = resolve(link, address).unwrap_or_default();
        let race = Race::new(link, shared, &greeting, address, targets);
        // Whoever doesn't answer knows nothing.
        let _ = race.run(LIMITS, |answer| {
            if let Answer::Welcome(who, moved) = answer {
                if who.cluster == shared.me.cluster {
                    shared.hear_of(moved);
                }
            }
            Ok(())
        });
    }
}

/// Checks whether the wanted replica has accepted the connection.
fn check(link: &Link, shared: &Shared, answer: Answer) -> Result<(), HandshakeError> {
    match answer {
        Answer::Refused(text) => Err(Reason::ByPeer(text).into()),
        Answer::Another(text) => Err(HandshakeError::Another(text)),
        Answer::Welcome(who, _) if who.cluster != shared.me.cluster => Err(Reason::OtherCluster {
            ours: shared.me.cluster,
            theirs: who.cluster,
        }
        .into()),
        Answer::Welcome(who, _) if who.replica != link.peer => Err(Reason::OtherReplica {
            wanted: link.peer,
            found: who.replica,
        }
        .into()),
        Answer::Welcome(_, moved) => {
            shared.hear_of(moved);
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn idle_connections_are_kept_alive() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        let stream = TcpStream::connect(address).expect("it listens");
        set_socket_options(&stream).expect("the system knows these options");
        assert_eq!(sockopt::socket_keepalive(&stream), Ok(true));
        assert_eq!(sockopt::tcp_keepidle(&stream), Ok(KEEP_ALIVE));
    }
}

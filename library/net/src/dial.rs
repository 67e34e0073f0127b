//! Establishes an outgoing connection. Each step blocks, and ends early if the link is stopped.

use std::io::{self, ErrorKind, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use crate::error::Failure;
use crate::handshake::read_reply;
use crate::hello::{EndpointId, Greeting, HandshakeReply};
use crate::link::{Connection, Link};
use crate::shared::Shared;
use crate::stream::Stream;
use crate::{Options, Reason, Tls};

/// Returns a connection that is ready for frames, and the endpoint that it leads to. It uses
/// the `established` socket if there is one.
pub(crate) fn dial(
    link: &Link,
    shared: &Shared,
    established: Option<TcpStream>,
) -> Result<(Connection, EndpointId), Failure> {
    let stream = match established {
        Some(socket) => Arc::new(Stream::new(socket).map_err(Failure::Io)?),
        None => connect(link, shared)?,
    };
    match greet(link, shared, stream, shared.security.tls.as_ref()) {
        Err(Failure::Rejected(Reason::PeerLacksTls)) if shared.security.allows_unauthenticated => {
            greet(link, shared, connect(link, shared)?, None)
        }
        // A peer that is killed closes the connection too, but then refuses the next one.
        Err(Failure::Rejected(Reason::PeerLacksTls)) => {
            greet(link, shared, connect(link, shared)?, shared.security.tls.as_ref())
        }
        result => result,
    }
}

fn greet(
    link: &Link,
    shared: &Shared,
    stream: Arc<Stream>,
    tls: Option<&Tls>,
) -> Result<(Connection, EndpointId), Failure> {
    link.register_dial(&stream);
    stream.set_deadline(Instant::now() + shared.options.handshake_timeout);
    let greeting = Greeting {
        endpoint: shared.id,
        class: link.class,
        address_hash: crc32c::crc32c(link.address.as_bytes()),
    };
    let (session, reply) = if let Some(tls) = tls {
        let mut session = tls.connect(&link.address, &stream, &greeting.encode())?;
        let reply = read_reply(&mut session.reader(&stream))?;
        (Some(session), reply)
    } else {
        (&*stream).write_all(&greeting.encode())?;
        (None, read_reply(&mut &*stream)?)
    };
    match reply {
        HandshakeReply::Welcome(endpoint) => Ok((Connection { stream, session }, endpoint)),
        HandshakeReply::Rejected(text) => Err(Reason::ByPeer(text).into()),
    }
}

/// Tries each address that the link's address resolves to, and returns the first connection or the
/// last error. A refusal takes precedence, because it reveals a crash.
fn connect(link: &Link, shared: &Shared) -> Result<Arc<Stream>, Failure> {
    let targets = resolve(link, &shared.options)
        .map_err(|error| io::Error::other(format!("cannot resolve {}: {error}", link.address)))?;
    let mut failure = Failure::Io(ErrorKind::AddrNotAvailable.into());
    for target in targets {
        let result = shared.security.check(target).map_err(Failure::from).and_then(|()| {
            connect_to(target, link, shared.options.connect_timeout).map_err(|error| {
                let text = format!("cannot connect to {target}: {error}");
                Failure::Io(io::Error::new(error.kind(), text))
            })
        });
        match (result, &failure) {
            (Ok(stream), _) => return Ok(stream),
            (Err(_), Failure::Io(earlier)) if earlier.kind() == ErrorKind::ConnectionRefused => {}
            (Err(later), _) => failure = later,
        }
    }
    Err(failure)
}

fn connect_to(target: SocketAddr, link: &Link, timeout: Duration) -> io::Result<Arc<Stream>> {
    let stream = Arc::new(Stream::start_connecting(target)?);
    link.register_dial(&stream);
    stream.set_deadline(Instant::now() + timeout);
    stream.wait_until_connected()?;
    Ok(stream)
}

/// Resolves the link's address. This happens on every dial, because a name can move to another
/// host. The lookup has its own thread because it cannot be interrupted and must not delay
/// shutdown.
fn resolve(link: &Link, options: &Options) -> io::Result<Vec<SocketAddr>> {
    if let Ok(literal) = link.address.parse() {
        return Ok(vec![literal]);
    }
    let (sender, receiver) = mpsc::channel();
    let name = link.address.clone();
    let resolve = options.resolve;
    thread::Builder::new()
        .name("little-raft-resolve".into())
        .spawn(move || sender.send(resolve(&name)))?;
    loop {
        match receiver.recv_timeout(Duration::from_millis(50)) {
            Ok(targets) => return targets,
            Err(mpsc::RecvTimeoutError::Timeout) if !link.is_stopped() => {}
            Err(_) => return Err(ErrorKind::TimedOut.into()),
        }
    }
}

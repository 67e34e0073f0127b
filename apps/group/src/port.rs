//! The port for clients. Those that find no room wait in the system's queue, so that the replica can always open files for its log.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd};
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;

use crate::seldom::Seldom;

/// The files that are left to the replica: its log, its snapshots and the connections to other replicas. If only a few may be open,
/// it is half of them.
const RESERVE: u64 = 100;
/// The most open files that macOS allows when it reports no limit.
const FILES_MAX: u64 = 10_240;
/// Clients that may wait until they are accepted; the system may allow fewer. After a restart, all come at once.
const WAITING_MAX: i32 = 4096;
/// Time between two attempts to accept a client when there is no room.
const PAUSE: Duration = Duration::from_millis(100);
/// Time in which the log says only once that clients wait.
const SILENCE: Duration = Duration::from_secs(3600);

/// Time without traffic after which a client is asked whether it is still there, then the time between two questions, and their number.
const KEEPALIVE: (Duration, Duration, u32) = (Duration::from_secs(30), Duration::from_secs(10), 3);

/// Accepts clients for as long as the process runs.
#[derive(Debug)]
pub struct Port {
    listener: TcpListener,
    log: Seldom,
}

impl Port {
    /// Raises the limit of open files as far as the system allows.
    ///
    /// # Errors
    /// If the listener's queue can't be made longer.
    pub fn new(listener: TcpListener) -> io::Result<Self> {
        let maximum = getrlimit(Resource::Nofile).maximum;
        let current = Some(maximum.unwrap_or(FILES_MAX));
        // If the system refuses, the old limit stays.
        let _ = setrlimit(Resource::Nofile, Rlimit { current, maximum });
        SockRef::from(&listener).listen(WAITING_MAX)?;
        Ok(Self {
            listener,
            log: Seldom::every(SILENCE),
        })
    }

    /// Waits for the next client, and for room if there is none. A client whose machine has died is disconnected after a minute, unless
    /// something was sent to it: then after the time that the system goes on sending.
    pub async fn accept(&mut self) -> (TcpStream, SocketAddr) {
        loop {
            let accepted = match check_room(&self.listener) {
                Ok(()) => self.listener.accept().await,
                Err(full) => Err(full),
            };
            match accepted {
                Ok((stream, from)) => {
                    keep_alive(&stream);
                    return (stream, from);
                }
                // The client has gone before it was accepted.
                Err(error) if error.kind() == ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    self.log
                        .say(format_args!("new clients have to wait: {error}"));
                    sleep(PAUSE).await;
                }
            }
        }
    }
}

/// The system gives each new file the lowest free number. So a number near the limit means that nearly all are taken, whoever has them.
fn check_room(listener: &TcpListener) -> io::Result<()> {
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let reserve = RESERVE.min(files / 2);
    let next = listener.as_fd().try_clone_to_owned();
    match next.is_ok_and(|next| (next.as_raw_fd() as u64) < files - reserve) {
        true => Ok(()),
        false => Err(io::Error::other(format!(
            "this process may open {files} files, and keeps the last {reserve} for its data. Raise that limit to have more clients: \
             `ulimit -n`, or `LimitNOFILE` in a unit of systemd"
        ))),
    }
}

fn keep_alive(stream: &TcpStream) {
    let (time, interval, count) = KEEPALIVE;
    let keepalive = TcpKeepalive::new().with_time(time);
    let keepalive = keepalive.with_interval(interval).with_retries(count);
    // This fails only if the client has gone already. Whoever reads from it hears that, too.
    let _ = SockRef::from(stream).set_tcp_keepalive(&keepalive);
}

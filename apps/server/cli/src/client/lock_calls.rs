//! The `lock` command.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::process::{Child, Command, Stdio};

use clap::Args;
use littleraft_api::etcdserverpb::kv_client::KvClient;
use littleraft_api::lock::lock_client::LockClient;
use littleraft_api::lock::{LockRequest, LockResponse};
use rustix::io::retry_on_intr;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use tokio::signal::unix::SignalKind;

use super::calls::send_request;
use super::endpoints::until_answered;
use super::session::{Interruption, Session};
use super::{ClientError, Endpoints, Kind, Printer, RangeRequest};

/// The arguments of `lock`.
#[derive(Args, Clone, Debug)]
pub struct LockArgs {
    /// Name of the lock.
    name: OsString,
    /// Command to run while holding the lock. The lock key and its revision are passed in
    /// ETCD_LOCK_KEY and ETCD_LOCK_REV.
    #[arg(trailing_var_arg = true)]
    command: Vec<OsString>,
    /// Session TTL in seconds. If this client fails, the lock is released when the session expires.
    #[arg(long, default_value_t = 10)]
    ttl: i64,
}

pub async fn lock(
    endpoints: &Endpoints,
    args: LockArgs,
    printer: &mut Printer,
) -> Result<(), ClientError> {
    let mut session = Session::begin(endpoints, args.ttl).await?;
    let done = hold(endpoints, &mut session, args, printer).await;
    let released = session.end().await;
    done.and(released)
}

async fn hold(
    endpoints: &Endpoints,
    session: &mut Session,
    args: LockArgs,
    printer: &mut Printer,
) -> Result<(), ClientError> {
    let request = LockRequest {
        name: args.name.into_vec().into(),
        lease: session.lease,
    };
    let without_timeout = endpoints.without_timeout();
    // Retrying with the same lease keeps the client's position in the queue.
    let wait = async || {
        send_request!(
            without_timeout,
            Kind::Read,
            LockClient.lock(request.clone())
        )
    };
    let lock = session.turn(until_answered(wait)).await?;
    if !args.command.is_empty() {
        return run(session, &args.command, &lock).await;
    }
    let own = RangeRequest {
        key: lock.key,
        ..RangeRequest::default()
    };
    printer.get(&send_request!(endpoints, Kind::Read, KvClient.range(own))?)?;
    session.hold().await
}

/// Runs the user's command, and sends it SIGTERM if the lock is lost.
async fn run(
    session: &mut Session,
    command: &[OsString],
    lock: &LockResponse,
) -> Result<(), ClientError> {
    let mut child = start(command, lock)?;
    let id = Pid::from_child(&child);
    // `NOWAIT` keeps the process ID reserved until `child.wait()` is called, so that a signal sent
    // to that ID cannot reach an unrelated process.
    let ended = move || {
        waitid(
            WaitId::Pid(id),
            WaitIdOptions::EXITED | WaitIdOptions::NOWAIT,
        )
    };
    let mut ended = tokio::task::spawn_blocking(move || retry_on_intr(ended).map(drop));
    let lost = loop {
        match session.during(&mut ended).await {
            Ok(ended) => {
                ended.map_err(io::Error::other)?.map_err(io::Error::from)?;
                break None;
            }
            // The terminal also sends SIGINT to the child.
            Err(Interruption::Signal(signal)) if signal == SignalKind::interrupt() => {}
            Err(Interruption::Signal(_)) => {
                kill_process(id, Signal::TERM).map_err(io::Error::from)?
            }
            Err(Interruption::Lost(error)) => {
                eprintln!("little-raft: {error}; terminating the command");
                kill_process(id, Signal::TERM).map_err(io::Error::from)?;
                break Some(error);
            }
        }
    };
    let status = child.wait()?;
    match lost {
        Some(error) => Err(error),
        None if status.success() => Ok(()),
        None => Err(ClientError::Command(status)),
    }
}

fn start(command: &[OsString], lock: &LockResponse) -> Result<Child, ClientError> {
    let revision = lock.header.as_ref().map_or(0, |header| header.revision);
    let child = Command::new(&command[0])
        .args(&command[1..])
        .env("ETCD_LOCK_KEY", OsStr::from_bytes(&lock.key))
        .env("ETCD_LOCK_REV", revision.to_string())
        .stdin(Stdio::null())
        .spawn();
    child.map_err(|error| {
        let text = format!("{}: {error}", command[0].display());
        ClientError::Io(io::Error::new(error.kind(), text))
    })
}

//! The end of a replica's process. Only a program may use these functions: in a test, they would end all tests as passed.
#![allow(clippy::exit)]

use std::io::{Read, stdin};
use std::os::unix::process::CommandExt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{env, io, process, thread};

use little_raft::Replica;
use little_raft::error::StopReason;
use little_raft::heal::Damage;
use little_raft::raw::RawStateMachine;
use little_raft::status::StatusWatch;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::spawn_blocking;

use crate::{Archiving, ReplicaOptions, skip};

static IS_STOPPING: AtomicBool = AtomicBool::new(false);

/// Returns whether the process is shutting down. It must not send responses any more, because the
/// archive could miss a write that is acknowledged now.
pub fn is_stopping() -> bool {
    IS_STOPPING.load(Ordering::SeqCst)
}

/// Says on the standard error when this replica leads, and ends the process when the replica stops. SIGTERM stops it in order: a leader
/// archives its last writes, and hands over. After damage the process begins anew; `state` names the machine's files for that. Tests must
/// not call it.
///
/// # Errors
/// If signals can't be heard.
pub fn end_process_with<M: RawStateMachine>(
    replica: &Replica<M>,
    archiving: &Archiving<M>,
    options: &ReplicaOptions,
    state: &'static [&str],
) -> io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let (stopping, archiver) = (replica.clone(), archiving.clone());
    tokio::spawn(async move {
        terminate.recv().await;
        IS_STOPPING.store(true, Ordering::SeqCst);
        let _ = spawn_blocking(move || archiver.stop()).await;
        // The thread below tells how it has ended.
        let _ = stopping.stop().await;
    });
    let (replica, archiving, options) = (replica.clone(), archiving.clone(), options.clone());
    thread::spawn(move || {
        tell_of_leadership(replica.watch_status());
        archiving.stop();
        // This waits until its files are closed.
        let reason = replica.stop().wait().err().or(replica.status().stopped);
        end(&options, state, &reason.unwrap_or(StopReason::Requested));
    });
    Ok(())
}

/// Returns when the replica has stopped.
fn tell_of_leadership(mut replica: StatusWatch) {
    let mut leader = None;
    while let Some(status) = replica.next().wait().ok().filter(|it| it.stopped.is_none()) {
        if status.leader != leader && status.leader == Some(status.id) {
            crate::log!("replica {} leads", status.id);
        }
        leader = status.leader;
    }
}

fn end(options: &ReplicaOptions, state: &[&str], reason: &StopReason) {
    crate::log!("replica {} has stopped: {reason}", options.id);
    if let StopReason::Command { entry, .. } = reason {
        crate::log!("{}", skip::advice(&options.data_dir, *entry));
    }
    if Damage::of(reason).is_some_and(|damage| options.repair(state, &damage)) {
        crate::log!("it can't start again: {}", start_again());
    }
    process::exit(reason.is_failure().into());
}

/// Runs this program anew in the same process. Returns only if that can't be done.
fn start_again() -> io::Error {
    match env::current_exe() {
        Ok(program) => process::Command::new(program)
            .args(env::args_os().skip(1))
            .exec(),
        Err(error) => error,
    }
}

/// Ends the process when its standard input ends.
pub fn end_process_with_input() {
    thread::spawn(|| {
        // An error ends the input, too.
        let _ = stdin().read_to_end(&mut Vec::new());
        process::exit(0);
    });
}

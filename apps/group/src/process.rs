//! The end of a replica's process. Only a program may use these functions: in a test, they would end all tests as passed.
#![allow(clippy::exit)]

use std::io::{Read, stdin};
use std::os::unix::process::CommandExt;
use std::{env, io, process, thread};

use little_raft::error::StopReason;
use little_raft::status::StatusWatch;

use crate::{ReplicaOptions, skip};

/// Says on the standard error when this replica leads, and ends the process when the replica stops. Tests must not call it.
pub fn end_process_with(mut replica: StatusWatch, options: &ReplicaOptions) {
    let (data_dir, heals) = (options.data_dir.clone(), !options.no_heal);
    thread::spawn(move || {
        let mut leader = None;
        while let Ok(status) = replica.next().wait() {
            if let Some(reason) = status.stopped {
                eprintln!("replica {} has stopped: {reason}", status.id);
                if let StopReason::Command { entry, .. } = reason {
                    eprintln!("{}", skip::advice(&data_dir, entry));
                }
                if heals && matches!(reason, StopReason::Damaged(_)) {
                    eprintln!("it can't start again: {}", start_again());
                }
                process::exit(reason.is_failure().into());
            }
            if status.leader != leader && status.leader == Some(status.id) {
                eprintln!("replica {} leads", status.id);
            }
            leader = status.leader;
        }
    });
}

/// Runs this program anew in the same process. Its start finds the damage, and heals. Returns only if that can't be done.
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

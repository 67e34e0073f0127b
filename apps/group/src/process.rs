//! The end of a replica's process. Only a program may use these functions: in a test, they would end all tests as passed.
#![allow(clippy::exit)]

use std::io::{Read, stdin};
use std::{process, thread};

use little_raft::error::StopReason;
use little_raft::status::StatusWatch;

use crate::{ReplicaOptions, skip};

/// Says on the standard error when this replica leads, and ends the process when the replica stops. Tests must not call it.
pub fn end_process_with(mut replica: StatusWatch, options: &ReplicaOptions) {
    let data_dir = options.data_dir.clone();
    thread::spawn(move || {
        let mut leader = None;
        while let Ok(status) = replica.next().wait() {
            if let Some(reason) = status.stopped {
                eprintln!("replica {} has stopped: {reason}", status.id);
                if let StopReason::Command { entry, .. } = reason {
                    eprintln!("{}", skip::advice(&data_dir, entry));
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

/// Ends the process when its standard input ends.
pub fn end_process_with_input() {
    thread::spawn(|| {
        // An error ends the input, too.
        let _ = stdin().read_to_end(&mut Vec::new());
        process::exit(0);
    });
}

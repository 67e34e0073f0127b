//! Quorum-loss recovery: makes one surviving replica the only member of a new cluster.

use std::error::Error;
use std::io;
use std::path::Path;

use littleraft::raw::LogId;
use littleraft_tools::preserve_owner;
use littleraft_tools::recover::{Recovery, recover_cluster};

use crate::layout::STATE_DIR;
use crate::recover::RecoverOptions;

/// A state machine whose cluster can be recovered from one replica.
pub trait Recoverable {
    /// Returns the durable position of the state in `dir`, or `None` for an in-memory state
    /// machine. The replica's log ends at `last_index`.
    ///
    /// # Errors
    /// Returns an error if the state is unreadable, or a new cluster cannot continue from it.
    fn durable_position(dir: &Path, last_index: u64) -> io::Result<Option<LogId>>;
}

pub(super) fn run<M: Recoverable>(options: &RecoverOptions) -> Result<(), Box<dyn Error>> {
    preserve_owner(&options.data_dir, || recover::<M>(options))
}

fn recover<M: Recoverable>(options: &RecoverOptions) -> Result<(), Box<dyn Error>> {
    let dir = &options.data_dir;
    let (survivor, _) = options.inspect(dir, "restore URL")?;
    if !options.accept_data_loss {
        return Ok(options.print_consequences(&survivor, "recover", "", "")?);
    }
    let mut recovery = Recovery::accept_data_loss();
    if let Some(position) = M::durable_position(&dir.join(STATE_DIR), survivor.last.index)? {
        recovery = recovery.machine_at(position);
    }
    let recovered = recover_cluster(dir, &recovery)?;
    println!(
        "recovered: replica {} is the only member of cluster {:x}\n\
         Start it with its previous flags, and then start new replicas with --join {}.",
        recovered.member.id, recovered.cluster, recovered.member.address
    );
    Ok(())
}

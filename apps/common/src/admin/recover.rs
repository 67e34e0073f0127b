//! Quorum-loss recovery: makes one surviving replica the only member of a new cluster.

use std::error::Error;
use std::io;
use std::path::Path;

use littleraft_tools::preserve_owner;
use littleraft_tools::recover::{Recovery, recover_cluster};

use crate::layout::STATE_DIR;
use crate::recover::RecoverOptions;

/// A state machine whose cluster can be recovered from one replica.
pub trait Recoverable {
    /// Passes the durable state in `dir`, if any, to [`Recovery::machine`]. The replica's log ends
    /// at `last_index`.
    ///
    /// # Errors
    /// Returns an error if the state is unreadable, or a new cluster cannot continue from it.
    fn add_state(recovery: Recovery, dir: &Path, last_index: u64) -> io::Result<Recovery>;
}

pub(super) fn run<M: Recoverable>(options: &RecoverOptions) -> Result<(), Box<dyn Error>> {
    preserve_owner(&options.data_dir, || recover::<M>(options))
}

fn recover<M: Recoverable>(options: &RecoverOptions) -> Result<(), Box<dyn Error>> {
    let dir = &options.data_dir;
    let (survivor, _) = options.inspect(dir, "restore URL", |id| id.to_string())?;
    if !options.accept_data_loss {
        return Ok(options.print_consequences(&survivor, "recover", "", "")?);
    }
    let recovery = Recovery::accept_data_loss();
    let recovery = M::add_state(recovery, &dir.join(STATE_DIR), survivor.last.index)?;
    let recovered = recover_cluster(dir, &recovery)?;
    println!(
        "recovered: replica {} is the only member of cluster {:x}\n\
         Start it with its previous flags, and then start new replicas with --join {}.",
        recovered.member.id, recovered.cluster, recovered.member.address
    );
    Ok(())
}

//! A replica without a state machine.

use std::io::{self, Read};

use super::context::Context;
use super::encoding::Encoding;
use super::raw::{Kind, RawStateMachine, Sealed};

/// The placeholder state machine of a witness, which is a replica that votes but stores no state.
///
/// A cluster of two full replicas and a witness tolerates the loss of any one of them. The witness
/// keeps entries only until enough full replicas have synced them, and becomes the leader only to
/// replicate entries that no other replica has. It cannot propose commands or serve reads.
///
/// List the initial witnesses in [`Config`](crate::config::Config::witnesses), or add one
/// with [`MemberChange::add_witness`](crate::membership::MemberChange::add_witness). A witness
/// cannot be converted to a full replica, or vice versa.
///
/// ```
/// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # use littleraft::Replica;
/// # use littleraft::transport::MemoryCluster;
/// # use littleraft::disk::MemoryDisk;
/// # let hub = MemoryCluster::new();
/// let members = [(1, "127.0.0.1:7001"), (2, "127.0.0.1:7002"), (3, "127.0.0.1:7003")];
/// let mut config = littleraft::config::Config::default();
/// # config = patient();
/// config.witnesses = vec![3.into()];
/// let start = |id: u64| {
///     Replica::builder(id)
///         .members(members)
///         .config(config.clone())
/// #       .disk(MemoryDisk::new()).cluster(hub.link(id))
///         .start(Counter::default)
/// };
/// let first = start(1)?;
/// let second = start(2)?;
/// let witness = Replica::builder(3)
///     .members(members)
///     .config(config)
/// #   .disk(MemoryDisk::new()).cluster(hub.link(3))
///     .start_witness()?;
/// assert_eq!(first.propose(1).wait()?, 1);
/// second.stop().wait()?;
/// assert_eq!(first.propose(1).wait()?, 2);
/// # drop(witness);
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Witness(pub(crate) ());

impl RawStateMachine for Witness {
    type Kind = Self;
    type Command = !;
    type Response = !;
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<!> =
        Encoding::new(|never| match *never {}, |_| Err(no_state()));
    /// A witness applies nothing, so it is compatible with every version.
    const VERSION: u32 = u32::MAX;

    fn apply(&mut self, never: !, _: &Context) -> io::Result<!> {
        match never {}
    }

    fn snapshot(&self) -> io::Result<Vec<u8>> {
        Err(no_state())
    }

    fn restore(&mut self, _: &mut dyn Read) -> io::Result<()> {
        Err(no_state())
    }
}

impl Sealed<Self> for Witness {}

impl Kind<Self> for Witness {
    const IS_WITNESS: bool = true;
}

fn no_state() -> io::Error {
    io::Error::other("a witness has no state")
}

//! Encodes commands before they are proposed.

use std::io;

use bytes::Bytes;
use little_raft_engine::raw::RawStateMachine;

/// Encodes a command and checks that it decodes, because a committed command that no replica can
/// decode would block the whole cluster.
pub(crate) fn encode<M: RawStateMachine>(command: &M::Command) -> io::Result<Bytes> {
    let bytes = (M::COMMAND_ENCODING.encode)(command)?;
    (M::COMMAND_ENCODING.decode)(&bytes)?;
    Ok(bytes)
}

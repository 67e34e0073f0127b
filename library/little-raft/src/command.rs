//! Encodes commands before they are proposed.

use std::io;

use bytes::Bytes;
use little_raft_core::codec_struct;
use little_raft_engine::raw::RawStateMachine;

/// A command as encoded by the binary that created it.
///
/// The bytes are appended to the log unchanged. If a different binary decoded and re-encoded the
/// command, it might drop unknown fields, or change the checksum that a session uses to recognize a
/// retry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EncodedCommand {
    pub(crate) bytes: Bytes,
    pub(crate) min_version: u32,
}

codec_struct! { EncodedCommand { bytes, min_version } }

/// Encodes a command and checks that it decodes, because a committed command that no replica can
/// decode would block the whole cluster.
pub(crate) fn encode<M: RawStateMachine>(command: &M::Command) -> io::Result<EncodedCommand> {
    let bytes = (M::COMMAND_ENCODING.encode)(command)?;
    (M::COMMAND_ENCODING.decode)(&bytes)?;
    let min_version = M::min_version(command);
    Ok(EncodedCommand { bytes, min_version })
}

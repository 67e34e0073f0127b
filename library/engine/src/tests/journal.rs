//! The default state machine of a simulated cluster.

use std::cell::Cell;

use super::*;

/// Stores every command, and responds with their total count.
#[derive(Clone, Default)]
pub(super) struct Journal {
    pub(super) commands: Vec<String>,
    pub(super) snapshots_taken: Cell<usize>,
    pub(super) snapshots_restored: usize,
}

impl RawStateMachine for Journal {
    type Kind = InMemory;
    type Command = String;
    type Response = usize;
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<String> = Encoding::MESSAGE_PACK;
    const RESPONSE_ENCODING: Option<Encoding<usize>> = Some(Encoding::MESSAGE_PACK);

    fn apply(&mut self, command: String, _: &crate::Context) -> io::Result<usize> {
        self.commands.push(command);
        Ok(self.commands.len())
    }

    fn snapshot(&self) -> io::Result<Vec<u8>> {
        self.snapshots_taken.set(self.snapshots_taken.get() + 1);
        rmp_serde::to_vec(&self.commands).map_err(io::Error::other)
    }

    fn restore(&mut self, snapshot: &mut dyn io::Read) -> io::Result<()> {
        self.commands = rmp_serde::from_read(snapshot).map_err(io::Error::other)?;
        self.snapshots_restored += 1;
        Ok(())
    }
}

//! A durable state machine for tests.

use std::io::{self, Read};
use std::sync::Arc;

use littleraft::Context;
use littleraft::raw::{
    Bytes, Durable, DurableStateMachine, Encoding, LibraryState, LogId, RawStateMachine, Stager,
};
use parking_lot::Mutex;

/// The durable state of a [`Counter`].
#[derive(Clone, Default)]
pub struct Record {
    pub count: u64,
    pub position: LogId,
    pub library: LibraryState,
}

/// A handle to a record that survives restarts.
#[derive(Clone, Default)]
pub struct Disk(Arc<Mutex<Record>>);

impl Disk {
    pub fn load(&self) -> Record {
        self.0.lock().clone()
    }
}

/// A state machine that counts commands.
pub struct Counter {
    pub disk: Disk,
    pub count: u64,
    pub applied_here: u64,
    /// The number of padding bytes in its snapshots.
    pub padding: usize,
    pub stager: Option<Arc<dyn Stager>>,
    /// Receives the commits instead of `disk`, until they are synced.
    pub buffer: Option<Disk>,
}

impl Counter {
    pub fn open(disk: &Disk) -> Self {
        Self {
            count: disk.load().count,
            disk: disk.clone(),
            applied_here: 0,
            padding: 0,
            stager: None,
            buffer: None,
        }
    }

    /// Opens a counter that becomes durable only in `sync`.
    pub fn buffered(disk: &Disk) -> Self {
        Self { buffer: Some(Disk::default()), ..Self::open(disk) }
    }
}

impl RawStateMachine for Counter {
    type Kind = Durable;
    type Command = Bytes;
    type Response = u64;
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;
    const RESPONSE_ENCODING: Option<Encoding<u64>> = Some(Encoding::MESSAGE_PACK);

    fn apply(&mut self, _: Bytes, _: &Context) -> io::Result<u64> {
        self.count += 1;
        self.applied_here += 1;
        Ok(self.count)
    }
    fn snapshot(&self) -> io::Result<Vec<u8>> {
        Ok([self.count.to_le_bytes().to_vec(), vec![0; self.padding]].concat())
    }
    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut bytes = [0; 8];
        snapshot.read_exact(&mut bytes)?;
        self.count = u64::from_le_bytes(bytes);
        Ok(())
    }
}

impl DurableStateMachine for Counter {
    fn commit(&mut self, position: LogId, library: &LibraryState) -> io::Result<()> {
        let target = self.buffer.as_ref().unwrap_or(&self.disk);
        *target.0.lock() = Record { count: self.count, position, library: library.clone() };
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        if let Some(buffer) = &self.buffer {
            *self.disk.0.lock() = buffer.load();
        }
        Ok(())
    }

    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.count == 0)
    }

    fn last_persisted(&self) -> Option<(LogId, LibraryState)> {
        let record = self.disk.load();
        (record.position.index > 0).then_some((record.position, record.library))
    }

    fn stager(&self) -> Option<Arc<dyn Stager>> {
        self.stager.clone()
    }
}

//! Records what a process does during a poll, so that the world can check it afterward.

use std::sync::Arc;
use std::{io, mem};

use littleraft::Cluster;
use littleraft::error::{StartError, StopReason};
use littleraft::internal::{Injector, Observation};
use littleraft::transport::{self, Inbox};
use littleraft_core::{Fetch, MemberId, Message, Outputs, Raft, RaftEvent, Write};
use littleraft_wal::Error as WalError;
use parking_lot::{Mutex, MutexGuard};

use crate::checks::Durable;

/// An action of a process. Most variants are copies of an [`Observation`].
pub(crate) enum Record {
    Opening,
    Started(Box<Raft>, Injector),
    Step(Box<Raft>, StepOutputs),
    Syncing,
    Applying,
    /// A write did not fit on the disk.
    LogFull,
    /// A read has observed this applied index.
    Read(u64),
    /// Messages were sent outside a step.
    Sent(Outbox),
    Stopping(StopReason),
    Repairing(StopReason),
    Ended(StartError),
}

/// The outputs of a step that the simulator needs.
pub(crate) struct StepOutputs {
    /// The messages that were actually sent, which need not be those of the core.
    pub(crate) outbox: Outbox,
    pub(crate) write: Option<Write>,
    pub(crate) installs_snapshot: bool,
    pub(crate) fetches: Vec<Fetch>,
    /// The sender and the number of each snapshot chunk without data.
    pub(crate) snapshot_probes: Vec<(MemberId, u64)>,
    pub(crate) events: Vec<RaftEvent>,
}

/// Messages, and the address of each.
#[derive(Default)]
pub(crate) struct Outbox {
    pub(crate) messages: Vec<Message>,
    pub(crate) addresses: Vec<String>,
}

/// The observer and the transport of a process.
#[derive(Clone, Default)]
pub(crate) struct Recorder(Arc<Mutex<Vec<Record>>>);

impl Recorder {
    pub(crate) fn push(&self, record: Record) {
        self.lock().push(record);
    }

    pub(crate) fn take(&self) -> Vec<Record> {
        mem::take(&mut self.lock())
    }

    /// Records an observation, or applies it to the model of the log.
    pub(crate) fn observe(&self, observation: Observation<'_>, durable: &Durable) {
        match observation {
            Observation::LogOpened(restored) => durable.record_open(restored),
            Observation::Entering(identity) => *durable.entered() = Some(identity),
            Observation::Appending(writes) => durable.begin_append(writes),
            Observation::Appended(writes, None) => durable.finish_append(writes),
            Observation::Appended(_, Some(WalError::NoSpace { .. })) => self.push(Record::LogFull),
            Observation::Appended(_, Some(_)) | Observation::Applied { .. } => {}
            Observation::Opening => self.push(Record::Opening),
            Observation::Started(raft, injector) => {
                self.push(Record::Started(raft.clone().into(), injector))
            }
            Observation::Step(raft, outputs) => {
                self.push(Record::Step(raft.clone().into(), StepOutputs::of(outputs)))
            }
            Observation::Applying => self.push(Record::Applying),
            Observation::Syncing => self.push(Record::Syncing),
            Observation::Stopping(reason) => self.push(Record::Stopping(reason.clone())),
            Observation::Repairing(found) => self.push(Record::Repairing(found.clone())),
            Observation::Ended(error) => self.push(Record::Ended(error.clone())),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Record>> {
        self.0.lock()
    }
}

impl Cluster for Recorder {
    fn start(&mut self, _: Inbox) -> io::Result<()> {
        Ok(())
    }

    fn send(&self, address: &str, message: transport::Message) {
        let message = message.into_contents();
        let mut records = self.lock();
        match records.last_mut() {
            Some(Record::Step(_, StepOutputs { outbox, .. }) | Record::Sent(outbox)) => {
                outbox.messages.push(message);
                outbox.addresses.push(address.into());
            }
            _ => records.push(Record::Sent(Outbox {
                messages: vec![message],
                addresses: vec![address.into()],
            })),
        }
    }

    fn max_message_bytes(&self) -> usize {
        1 << 30
    }
}

impl StepOutputs {
    fn of(outputs: &Outputs) -> Self {
        let probes =
            outputs.chunks.iter().filter(|(_, chunk)| chunk.data.is_empty() && !chunk.done);
        Self {
            outbox: Outbox::default(),
            write: outputs.write.clone(),
            installs_snapshot: outputs.install.is_some(),
            fetches: outputs.fetch.clone(),
            snapshot_probes: probes.map(|(from, chunk)| (*from, chunk.rpc_id)).collect(),
            events: outputs.events.clone(),
        }
    }
}

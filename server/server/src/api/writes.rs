//! The way of a put, a deletion or a transaction into the log: rights, quota, memory for the answer, and a turn if it is long.

use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use tonic::Status;

use super::Api;
use crate::command::Caller;
use crate::command::command::Kind;
use crate::port::connections::Connection;
use crate::port::unread::{MemoryPermit, SMALL_BYTES_MAX};
use crate::status::{self, refused};
use crate::store::{Answer, Reader};
use crate::traces::in_this_call;
use crate::work::Origin;

/// The longest pause after a long command. The command may have taken long only because it waited for a leader.
const PAUSE_MAX: Duration = Duration::from_secs(1);

impl Api {
    /// Carries out a put, a deletion or a transaction. `kib` is the memory for its answer if that has only single keys.
    pub(super) async fn write(
        &self,
        connection: &Connection,
        caller: Caller,
        command: Kind,
        kib: Option<u32>,
    ) -> Result<(MemoryPermit, Answer), Status> {
        self.permit(&caller, &command).await?;
        self.check_quota(self.reader.cost(&command))?;
        let is_long = self.reader.is_long_command(&command);
        let is_small = || !is_long && self.reader.weigh_command(&command) <= SMALL_BYTES_MAX;
        let permit = match kib.filter(|kib| *kib == 0 || is_small()) {
            Some(kib) => connection.unread.take_for_keys(kib).await,
            None => {
                let weighed = command.clone();
                let weigh = move |reader: &Reader| reader.weigh_command(&weighed);
                self.read(connection, is_long, weigh, |_| Ok(())).await?.0
            }
        };
        let answer = match is_long {
            true => self.propose_long(connection.origin, caller, command).await,
            false => self.node.propose_for(caller, command).await,
        };
        Ok((permit, answer?))
    }

    /// Checks the rights to a command before it costs anything.
    pub(super) async fn permit(&self, caller: &Caller, command: &Kind) -> Result<(), Status> {
        // A caller has no name while rights don't count.
        if caller.user.is_empty() || self.reader.permit(caller, command).is_ok() {
            return Ok(());
        }
        // The right may have been granted through another member just now.
        self.node.barrier().await?;
        self.reader.permit(caller, command).map_err(refused)
    }

    /// Proposes a command that takes long to apply. The next such command waits for as long again, so that other commands get half of the
    /// time. That also holds if the caller leaves, since the command stays in the log.
    async fn propose_long(
        &self,
        origin: Origin,
        caller: Caller,
        command: Kind,
    ) -> Result<Answer, Status> {
        let turn = self.work.long_commands.turn(origin).await;
        // The commands before this one may have used up the quota.
        self.check_quota(self.reader.cost(&command))?;
        let (node, (answer, answered)) = (self.node.clone(), oneshot::channel());
        tokio::spawn(in_this_call(async move {
            let begun = Instant::now();
            // Nobody takes the answer if the caller has left.
            drop(answer.send(node.propose_for(caller, command).await));
            tokio::time::sleep(begun.elapsed().min(PAUSE_MAX)).await;
            drop(turn);
        }));
        answered.await.map_err(|_| status::stopped())?
    }
}

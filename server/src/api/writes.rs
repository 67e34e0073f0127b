//! The write path for puts, deletions and transactions: permission check, quota check, memory
//! reservation for the response, and throttling of expensive commands.

use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use tonic::Status;

use super::Api;
use crate::command::Caller;
use crate::command::command::Kind;
use crate::port::connections::Connection;
use crate::port::response_memory::{MemoryPermit, SMALL_BYTES_MAX};
use crate::status::{self, rejected};
use crate::store::{CommandResponse, Reader};
use crate::work::Origin;

/// The maximum pause after an expensive command. The pause is capped because the command may have
/// been slow only because it waited for a leader.
const PAUSE_MAX: Duration = Duration::from_secs(1);

impl Api {
    /// Executes a put, deletion or transaction. `kib` is the amount of memory, in KiB, to reserve
    /// if the response contains only single keys and no ranges.
    pub(super) async fn write(
        &self,
        connection: &Connection,
        caller: Caller,
        command: Kind,
        kib: Option<u32>,
    ) -> Result<(MemoryPermit, CommandResponse), Status> {
        self.check_permission(&caller, &command).await?;
        self.check_quota(self.reader.cost(&command))?;
        let is_long = self.reader.is_long_command(&command);
        let is_small =
            || !is_long && self.reader.estimate_command_bytes(&command) <= SMALL_BYTES_MAX;
        let permit = match kib.filter(|kib| *kib == 0 || is_small()) {
            Some(kib) => connection.response_budget.take_for_keys(kib).await,
            None => {
                let estimated = command.clone();
                let estimate_size =
                    move |reader: &Reader| reader.estimate_command_bytes(&estimated);
                self.read(connection, is_long, estimate_size, |_| Ok(())).await?.0
            }
        };
        let response = if is_long {
            self.propose_long(connection.origin, caller, command).await
        } else {
            self.node.propose_for(caller, command).await
        };
        Ok((permit, response?))
    }

    /// Checks the caller's permissions before any expensive work is done.
    pub(super) async fn check_permission(
        &self,
        caller: &Caller,
        command: &Kind,
    ) -> Result<(), Status> {
        // The user name is empty while authentication is disabled.
        if caller.user.is_empty() || self.reader.check_permission(caller, command).is_ok() {
            return Ok(());
        }
        // The permission may have just been granted through another member.
        self.node.barrier().await?;
        self.reader.check_permission(caller, command).map_err(rejected)
    }

    /// Proposes a command that is expensive to apply. The next expensive command is delayed for as
    /// long as this command took, so that expensive commands occupy the state machine at most half
    /// of the time. The delay applies even if the caller disconnects, because the command stays in
    /// the log.
    async fn propose_long(
        &self,
        origin: Origin,
        caller: Caller,
        command: Kind,
    ) -> Result<CommandResponse, Status> {
        let permit = self.work.long_commands.acquire(origin).await;
        // Earlier commands may have exhausted the quota.
        self.check_quota(self.reader.cost(&command))?;
        let node = self.node.clone();
        let (sender, receiver) = oneshot::channel();
        tokio::spawn(async move {
            let started_at = Instant::now();
            // Fails if the caller has disconnected.
            drop(sender.send(node.propose_for(caller, command).await));
            tokio::time::sleep(started_at.elapsed().min(PAUSE_MAX)).await;
            drop(permit);
        });
        receiver.await.map_err(|_| status::stopped())?
    }
}

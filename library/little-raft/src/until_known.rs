//! Proposes a command again until its outcome is known. A session of the replica's own makes it count once.

use std::time::{Duration, Instant};

use bytes::Bytes;

use crate::error::ProposeError;
use crate::pending::{Answer, Pending, run};
use crate::proposal::{Command, Committed, ProposeOptions};
use crate::replica::Replica;
use crate::session::Once;
use crate::state_machine::StateMachine;

/// The time of one attempt. A message that was lost without a change of leader is noticed by then.
const ATTEMPT: Duration = Duration::from_secs(5);
/// The time between two attempts.
const PAUSE: Duration = Duration::from_millis(20);

impl<M: StateMachine> Replica<M> {
    /// Proposes a command until its outcome is known, for this time at most. It is applied once, however often it has to be tried:
    /// while leaders die, and while there is none.
    ///
    /// The state machine must say how its responses are kept: [`response_codec`](StateMachine::response_codec). Use a
    /// [`Session`](crate::Session) of your own if a command must also count once after a restart of this program, or on another replica.
    ///
    /// ```no_run
    /// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/doc/counter.rs"));
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let replica = leader()?;
    /// use std::time::Duration;
    ///
    /// let counted = replica.propose_once("+1", Duration::from_secs(30)).wait()?;
    /// println!("{} at index {}", counted.response, counted.index);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Unknown`](ProposeError::Unknown) if the time is over, or this replica stops, before the outcome is known. After any other
    /// error, the command was not applied and never will be. A full disk and a missing leader are errors only after the whole time.
    pub fn propose_once(
        &self,
        command: impl Command,
        within: Duration,
    ) -> Pending<Committed<M::Response>, ProposeError> {
        let (answer, pending) = Answer::new();
        let (replica, command) = (self.clone(), command.into_bytes());
        run(async move { answer.send(replica.propose_until_known(command, within).await) });
        pending
    }

    async fn propose_until_known(
        &self,
        command: Bytes,
        within: Duration,
    ) -> Result<Committed<M::Response>, ProposeError> {
        let begun = Instant::now();
        let left = || within.saturating_sub(begun.elapsed());
        let mut may_be_applied = false;
        let known = |error, may_be_applied| match may_be_applied {
            true => ProposeError::Unknown,
            false => error,
        };
        let mut once = self.name_command(left).await?;
        loop {
            let options = ProposeOptions::new().once(once).within(left().min(ATTEMPT));
            let error = match self.propose_with(command.clone(), options).await {
                Ok(committed) => {
                    self.own_session().settle(once);
                    return Ok(committed);
                }
                Err(error) => error,
            };
            may_be_applied |= error.is_unknown();
            let is_forgotten = matches!(error, ProposeError::SessionExpired { .. });
            if is_forgotten {
                self.own_session().forget(once);
            }
            if is_forgotten && !may_be_applied {
                once = self.name_command(left).await?;
            } else if is_final(&error) || left().is_zero() {
                return Err(known(error, may_be_applied));
            }
            let paused = self.pause(PAUSE).await;
            paused.map_err(|error| known(error, may_be_applied))?;
        }
    }

    /// Names a command in the replica's own session. Registers one if it has none.
    async fn name_command(&self, left: impl Fn() -> Duration) -> Result<Once, ProposeError> {
        let own = self.own_session();
        loop {
            if let Some(once) = own.name() {
                return Ok(once);
            }
            if own.begin() {
                let registered = self.register_session().await;
                let error = registered.as_ref().err().cloned();
                own.end(registered.ok());
                if let Some(error) = error.filter(|error| is_final(error) || left().is_zero()) {
                    // No command was proposed yet.
                    return Err(match error.is_unknown() {
                        true => ProposeError::NoLeader,
                        false => error,
                    });
                }
            } else if left().is_zero() {
                return Err(ProposeError::NoLeader);
            }
            self.pause(PAUSE).await?;
        }
    }
}

/// Whether another attempt would end in the same way.
pub(crate) fn is_final(error: &ProposeError) -> bool {
    matches!(
        error,
        ProposeError::TooLarge { .. }
            | ProposeError::SessionExpired { .. }
            | ProposeError::Settled { .. }
            | ProposeError::Skipped
            | ProposeError::NoSessions
            | ProposeError::Stopped
    )
}

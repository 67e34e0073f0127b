//! The tour steps that change the membership, the leader and the timing.

use std::time::{Duration, Instant};

use super::error::DemoError;
use super::formatting::ms;
use super::replicas::{COUNT, State};
use super::screen::bold;
use super::tour::{StepResult, Tour};

/// The slot of the member that joins.
const FOURTH: usize = COUNT;
/// The slot of the replica that replaces the fourth replica. The replacement needs a different
/// address, because member IDs are derived from addresses and are never reused.
const FIFTH: usize = COUNT + 1;
const HEARTBEAT: Duration = Duration::from_millis(60);
const ELECTION: Duration = Duration::from_millis(600);

impl Tour {
    /// Runs the reconfiguration steps.
    pub(super) async fn reconfigure_cluster(&mut self) -> StepResult {
        self.add_fourth_replica().await?;
        self.replace_failed_replica().await?;
        self.transfer_leadership().await?;
        self.change_timing().await?;
        self.remove_fourth_replica().await
    }

    async fn add_fourth_replica(&mut self) -> StepResult {
        self.heading("Add a fourth replica");
        let started_at = Instant::now();
        self.join(FOURTH, 0).await?;
        let joined = started_at.elapsed();
        self.figures.join = Some(joined);
        self.write_through(FOURTH, true);
        self.narrate(&format!(
            "Replica 4 joined under load with an empty disk, caught up, and became a voter after \
             {}.\nThe quorum is now three of four. It was a learner until it had caught up, so it \
             never delayed a write.",
            bold(&ms(joined)),
        ))
        .await;
        Ok(())
    }

    async fn replace_failed_replica(&mut self) -> StepResult {
        self.heading("Replace a failed replica");
        self.write_through(FOURTH, false);
        self.stage.replicas().kill(FOURTH);
        let started_at = Instant::now();
        self.remove(FOURTH, 0).await?;
        self.forget(FOURTH)?;
        self.join(FIFTH, 0).await?;
        let replaced = started_at.elapsed();
        self.figures.replace = Some(replaced);
        self.write_through(FIFTH, true);
        self.narrate(&format!(
            "Replica 4 was killed and removed. Its replacement, replica 5, became a voter after \
             {}. Writes continued.",
            bold(&ms(replaced)),
        ))
        .await;
        Ok(())
    }

    async fn transfer_leadership(&mut self) -> StepResult {
        self.heading("Transfer leadership");
        let (from, to, pause) = self
            .until("the leadership transfer", async || {
                self.try_transfer_leadership().await
            })
            .await?;
        self.figures.transfer = Some(pause);
        self.narrate(&format!(
            "Replica {} transferred leadership to replica {} in {}, without waiting for an \
             election timeout.",
            from + 1,
            to + 1,
            bold(&ms(pause)),
        ))
        .await;
        Ok(())
    }

    async fn try_transfer_leadership(&self) -> Option<(usize, usize, Duration)> {
        let (from, _) = self.stage.leader().await?;
        let to = (from + 1) % COUNT;
        let status = self.stage.clients[to]
            .status(Duration::from_secs(1))
            .await
            .ok()?;
        let id = status.header?.member_id;
        let started_at = Instant::now();
        self.stage.clients[from].move_leader(id).await.ok()?;
        Some((from, to, started_at.elapsed()))
    }

    async fn change_timing(&mut self) -> StepResult {
        self.heading("Change the cluster-wide timing");
        self.until("the timing change", async || {
            let client = &self.stage.clients[0];
            client.set_timing(HEARTBEAT, ELECTION).await.ok()
        })
        .await?;
        for which in [0, 1, 2, FIFTH] {
            self.until("a replica to use the new timing", async || {
                let timing = self.stage.clients[which].timing().await.ok()?;
                let election = Duration::from_nanos(timing.election_ns);
                (timing.agreed && election == ELECTION).then_some(())
            })
            .await?;
        }
        self.narrate(&format!(
            "All four replicas now use a heartbeat interval of {} and an election timeout of \
             {}.\nThe change is replicated through the log, so it also reaches replicas that are \
             offline or join later.",
            ms(HEARTBEAT),
            ms(ELECTION),
        ))
        .await;
        Ok(())
    }

    async fn remove_fourth_replica(&mut self) -> StepResult {
        self.heading("Remove a replica");
        self.write_through(FIFTH, false);
        self.stage.replicas().expect_removal(FIFTH);
        self.remove(FIFTH, 0).await?;
        self.until("the removed replica to exit", async || {
            (self.stage.replicas().state(FIFTH) == State::Down).then_some(())
        })
        .await?;
        self.forget(FIFTH)?;
        self.all_follow().await?;
        self.narrate("Replica 5 was notified of its removal and shut itself down.")
            .await;
        Ok(())
    }

    /// Starts a replica that joins through `member`, and waits until it is a voter.
    async fn join(&self, which: usize, member: usize) -> StepResult {
        let contact = &self.stage.clients[member];
        let wiped = self.stage.replicas().prepare_join(which, member);
        wiped.map_err(emptying)?;
        let peer = self.stage.replicas().peer_address(which);
        self.start(which)?;
        self.until("the new replica to become a voter", async || {
            let member = contact.member_at(&peer).await.ok()??;
            (!member.is_learner && !member.name.is_empty()).then_some(())
        })
        .await
    }

    async fn remove(&self, which: usize, contact: usize) -> StepResult {
        let client = &self.stage.clients[contact];
        let peer = self.stage.replicas().peer_address(which);
        self.until("a member to be removed", async || {
            match client.member_at(&peer).await.ok()? {
                Some(member) => client.remove_member(member.id).await.ok(),
                None => Some(()),
            }
        })
        .await
    }

    fn forget(&self, which: usize) -> StepResult {
        let mut replicas = self.stage.replicas();
        replicas.kill(which);
        replicas.forget(which).map_err(emptying)
    }

    fn write_through(&self, which: usize, used: bool) {
        if let Some(writer) = self.stage.writer().as_ref() {
            writer.set_enabled(which, used);
        }
    }
}

fn emptying(source: std::io::Error) -> DemoError {
    DemoError::System {
        action: "clear a replica's data directory",
        source,
    }
}

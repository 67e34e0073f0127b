//! Restores a cluster whose members all start with empty data directories.
//!
//! `source.rs` finds the timeline to restore, and `agreement.rs` decides whether that is safe. The
//! restore then fences the timeline (`../branch.rs`), which stops its cluster if it is still running.

pub(crate) mod agreement;
pub(crate) mod source;

use std::error::Error;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use little_raft::Builder;
use little_raft::cluster::InitialMember;
use little_raft::raw::RawStateMachine;
use little_raft_core::Backoff;
use little_raft_tools::restore::Restoration;

use self::agreement::Participant;
use self::source::Obstacle;
use crate::archive::{Archive, BootstrapMode};
use crate::error::Result;
use crate::staging::Staging;

/// The interval at which an unchanged reason for waiting is logged again.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

impl Archive {
    /// Restores the newest archived state if all initial members of the cluster start without data.
    /// Call it on every start, with a fully configured builder that uses the built-in storage and
    /// no witnesses. The returned builder [waits for all initial
    /// members](little_raft::config::BootstrapOptions::wait_for_all).
    ///
    /// Nothing is restored if the replica has data or is joining, if a peer still has the cluster's
    /// data, or if an [initialized](Self::initialize) archive is empty and the replica has never had
    /// data. Otherwise, this method blocks until the restore has succeeded, and logs why it is
    /// waiting. The process may be killed at any point.
    ///
    /// If the archived cluster is still running, it is [fenced](little_raft::Replica::fence) once it
    /// reaches the store. Start the archiver from the same handle or a clone, so that its status
    /// reports whether the next restore would succeed.
    ///
    /// `restore` must [replay](Self::replay) the archive that it receives to the
    /// [newest](crate::RecoveryTarget::Newest) state, and [create](crate::PastState::restore) the
    /// member's data directory at the given path. It may put temporary files next to that path, and
    /// is called again if it fails.
    ///
    /// # Errors
    /// Returns an error if the data directory cannot be written.
    pub fn restore_if_empty<M: RawStateMachine>(
        &self,
        builder: Builder<M>,
        restore: impl FnMut(&Self, Restoration, &Path) -> Result<(), Box<dyn Error>>,
    ) -> Result<Builder<M>> {
        let dir = builder.member_dir();
        let staging = Staging::new(&dir);
        staging.resume()?;
        let member = builder.initial_member();
        self.expect_restore(member.as_ref().map(|member| {
            let addresses = member.members.iter().map(|it| it.address.clone());
            (addresses.collect(), &member.token[..])
        }));
        if let Some(member) = member {
            self.restore_member(&member, &staging, restore)?;
        }
        // Otherwise, a majority of empty members could bootstrap an empty cluster if the peer with
        // the data becomes unreachable.
        Ok(builder.bootstrap(|bootstrap| bootstrap.wait_for_all = true))
    }

    /// Declares the addresses of the initial members and the token with which this replica would
    /// start if it had no data, or `None` if it would join. The archiver then reports
    /// [obstacles](crate::Status::restore_obstacle) to an automatic restore.
    ///
    /// Only the first call has an effect. [`restore_if_empty`](Self::restore_if_empty) makes it,
    /// so call it earlier only if the builder depends on whether the replica has data.
    pub fn expect_restore(&self, configured: Option<(Vec<String>, &str)>) {
        self.bootstrap_mode.get_or_init(|| match configured {
            Some((addresses, token)) => BootstrapMode::Initial {
                addresses,
                token: token.to_owned(),
            },
            None => BootstrapMode::Join,
        });
    }

    fn restore_member(
        &self,
        member: &InitialMember,
        staging: &Staging<'_>,
        mut restore: impl FnMut(&Self, Restoration, &Path) -> Result<(), Box<dyn Error>>,
    ) -> Result<()> {
        let mut participant = Participant::new(self, member.id, &member.members, &member.token);
        let mut polls = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
        let mut retries = Backoff::new(Duration::from_secs(1), Duration::from_secs(300));
        let mut warned: Option<(String, Instant)> = None;
        while member.is_empty() {
            if member.finds_cluster() {
                tracing::info!("not restoring from the archive, because a peer has the data");
                participant.withdraw();
                return Ok(staging.discard()?);
            }
            let (reason, delay) = match participant.poll(Instant::now) {
                Ok(None) if member.has_member_file => {
                    (Obstacle::HadData.to_string(), polls.advance())
                }
                Ok(None) => {
                    tracing::info!("the archive is empty, so a new cluster is bootstrapped");
                    return Ok(staging.discard()?);
                }
                Ok(Some(archive)) => {
                    tracing::info!("restoring the newest state from {}", self.bucket.url);
                    let restoration = participant.restoration.clone();
                    let Err(error) = restore(&archive, restoration, &staging.begin()?) else {
                        return Ok(staging.commit()?);
                    };
                    staging.discard()?;
                    (error.to_string(), retries.advance())
                }
                Err(obstacle) => (obstacle.to_string(), polls.advance()),
            };
            warned.take_if(|(last, at)| *last != reason || at.elapsed() >= WARNING_INTERVAL);
            if warned.is_none() {
                tracing::warn!("waiting to restore from the archive: {reason}");
                warned = Some((reason, Instant::now()));
            }
            thread::sleep(delay);
        }
        Ok(())
    }
}

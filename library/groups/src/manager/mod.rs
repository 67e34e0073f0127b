//! The loop that keeps exactly the right replicas on a host.
//!
//! | If | The host |
//! |---|---|
//! | A group is on the disk but not open, or has failed | Starts it, with a backoff. |
//! | A crash has interrupted a creation | Continues it. |
//! | A working or a new group lists this host | Starts an empty replica, which joins. |
//! | A replica was removed, or its group was deleted | Records that, and deletes the files. |
//! | A replica has had no leader for a while | Sends inquiries to other hosts (`inquiries.rs`). |
//! | An operator has restored a group | Moves the old files aside, and starts the new ones. |
//!
//! A group that has a leader needs nothing, so it costs almost nothing here.

mod inquiries;
mod jobs;

use std::sync::Arc;
use std::time::Duration;

use littleraft::error::StopReason;
use littleraft::internal::FatalCause;
use littleraft::raw::RawStateMachine;
use littleraft_core::Instant;

use self::inquiries::{Inquiries, answer};
use self::jobs::{Job, Jobs};
use crate::departure::{Departure, End, Notice};
use crate::error::Error;
use crate::replicas::{Replicas, accepts_invitation};
use crate::transport::{Contact, Signal, TICK};

/// The interval at which the host refills its reserve, and looks for restored and new groups.
const LIST_INTERVAL: Duration = Duration::from_secs(1);

struct Manager<M: RawStateMachine> {
    replicas: Arc<Replicas<M>>,
    jobs: Jobs,
    inquiries: Inquiries,
    now: Instant,
    list_at: Instant,
}

/// Manages the groups, of which these are `present` at the start, until the host stops. It blocks
/// on the disk.
pub(crate) async fn manage<M: RawStateMachine>(replicas: Arc<Replicas<M>>, present: Vec<u64>) {
    let node = replicas.node.clone();
    let now = node.host.monotonic();
    let mut jobs = Jobs::new();
    present.into_iter().for_each(|group| jobs.add(group, Job::Start(None)));
    let mut manager =
        Manager { replicas, jobs, inquiries: Inquiries::default(), now, list_at: now };
    while node.check_running().is_ok() {
        manager.step();
        node.sleep(TICK).await;
    }
}

impl<M: RawStateMachine> Manager<M> {
    fn step(&mut self) {
        let node = self.replicas.node.clone();
        self.now = node.host.monotonic();
        if let Err(error) = self.check_directory() {
            tracing::warn!("{error}");
        }
        let leaderless = node.without_leader();
        self.inquiries.watch(self.now, &leaderless);
        for (group, signal) in node.endpoint.take_signals() {
            if let Err(error) = self.handle_signal(group, signal) {
                tracing::warn!(group, "{error}");
            }
        }
        for group in leaderless {
            self.check(group);
            if let Err(error) = self.inquiries.send_if_due(&self.replicas, self.now, group) {
                tracing::warn!(group, "{error}");
            }
        }
        self.jobs.poll(&self.replicas, self.now);
    }

    fn check_directory(&mut self) -> Result<(), Error> {
        if self.now < self.list_at {
            return Ok(());
        }
        self.list_at = self.now + LIST_INTERVAL;
        let Replicas { node, directory, creations, .. } = &*self.replicas;
        let _writing = node.writing.lock();
        if node.check_running().is_err() {
            return Ok(());
        }
        node.reserve.refill();
        for group in directory.restored()? {
            self.jobs.add(group, Job::Reopen);
        }
        for group in creations.groups() {
            if node.leaders.has_leader(group) {
                creations.end(group);
            } else if self.replicas.needs_start(group) {
                self.jobs.add(group, Job::Start(None));
            }
        }
        creations.store()
    }

    /// Decides what a group without a leader needs.
    fn check(&mut self, group: u64) {
        let replica = self.replicas.node.get(group);
        let departure = |end| Job::Discard(self.replicas.own_departure(group, end));
        match replica.map(|replica| replica.status().stopped) {
            Ok(Some(StopReason::Deleted)) => self.jobs.add(group, departure(Some(End::Deleted))),
            Ok(Some(reason)) if is_removal(&reason) => self.jobs.add(group, departure(None)),
            _ if self.replicas.needs_start(group) => self.jobs.add(group, Job::Start(None)),
            _ => {}
        }
    }

    fn handle_signal(&mut self, group: u64, signal: Signal) -> Result<(), Error> {
        match signal {
            Signal::Contact(contact) => self.handle_contact(group, contact)?,
            Signal::Notice(Notice::Inquiry(asker, address)) => {
                answer(&self.replicas, group, asker, address)?;
            }
            Signal::Notice(Notice::Departure(departure)) => self.handle_departure(group, departure),
            Signal::Notice(Notice::Deletion) => self.replicas.node.reserve.expect_deletion(group),
        }
        Ok(())
    }

    fn handle_contact(&mut self, group: u64, contact: Contact) -> Result<(), Error> {
        let Replicas { node, directory, .. } = &*self.replicas;
        if node.leaders.has_leader(group) {
            return Ok(());
        }
        match directory.departure(group)? {
            Some(departure) if !accepts_invitation(Some(&departure), &contact) => {
                let departure = departure.for_cluster(contact.cluster.unwrap_or_default());
                node.endpoint.notify(&contact.source, group, &Notice::Departure(departure));
            }
            _ => {
                if contact.cluster.is_some() {
                    self.inquiries.record_contact(self.now, group);
                }
                if contact.is_invitation && node.get(group).is_err() {
                    // The replica starts too late to receive this contact.
                    self.inquiries.add_referrals(self.now, vec![contact.source.clone()]);
                    self.jobs.add(group, Job::Start(Some(contact)));
                }
            }
        }
        Ok(())
    }

    fn handle_departure(&mut self, group: u64, departure: Departure) {
        let Replicas { directory, creations, .. } = &*self.replicas;
        let own = directory.identity(group).map(|own| own.directory_id);
        // An empty replica has no cluster, so the departure may be that of an earlier one.
        let is_unwanted = self.replicas.is_empty(group)
            && !self.replicas.is_awaited(group)
            && (departure.is_deletion() || (own.is_some() && departure.directory_id == own))
            && !self.inquiries.was_contacted(self.now, group);
        if self.replicas.is_covered(group, &departure) || is_unwanted {
            self.jobs.add(group, Job::Discard(departure));
        } else if departure.end == Some(End::Restored) && creations.get(group).is_some() {
            // The group has started without this replica, which would reject the new members.
            creations.end(group);
            self.jobs.add(group, Job::Reopen);
        } else {
            self.inquiries.add_referrals(self.now, departure.addresses);
        }
    }
}

/// Returns whether a committed membership lacks the replica's directory.
fn is_removal(reason: &StopReason) -> bool {
    *reason == StopReason::Removed || reason.fatal_cause() == Some(&FatalCause::Replaced)
}

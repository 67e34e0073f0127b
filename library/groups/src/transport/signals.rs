//! Collects what the incoming messages show about the life of a group, for the host's manager.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use littleraft_core::message::Body;
use littleraft_core::{Instant, Message};

use crate::departure::Notice;

/// How long a group counts as working after its last message. A member that does not respond is
/// pinged about once per second.
const MESSAGE_LIFETIME: Duration = Duration::from_secs(3);
/// The limit of each collection. The senders repeat what is dropped.
const ITEMS_MAX: usize = 100_000;

pub(crate) enum Signal {
    Contact(Contact),
    Notice(Notice),
}

/// A ping or a join request that names this host as a member.
#[derive(Clone)]
pub(crate) struct Contact {
    /// The sender's cluster, which a new group does not have yet.
    pub(crate) cluster: Option<u64>,
    /// The directory that the sender expects here, or zero.
    pub(crate) directory_id: u64,
    pub(crate) source: String,
    /// Whether this host may open the group in response. A lagging sender may have old members.
    pub(crate) is_invitation: bool,
}

#[derive(Default)]
pub(super) struct Signals {
    queue: Vec<(u64, Signal)>,
    /// The working groups that list this host but do not run here, each with the time of its last
    /// message.
    absent: BTreeMap<u64, Instant>,
    /// Whether any such group has sent a message, even without a leader.
    is_listed: bool,
    /// The start, or the last time that a peer has failed to reach the host that it expects here.
    pub(super) missed_at: Instant,
}

impl Signals {
    pub(super) fn new(now: Instant) -> Self {
        Self { missed_at: now, ..Self::default() }
    }

    pub(super) fn push(&mut self, group: u64, signal: Signal) {
        if self.queue.len() < ITEMS_MAX {
            self.queue.push((group, signal));
        }
    }

    pub(super) fn take(&mut self) -> Vec<(u64, Signal)> {
        mem::take(&mut self.queue)
    }

    /// Returns the time without any sign of a peer, unless one has reached this host.
    pub(super) fn silence(&self, now: Instant) -> Option<Duration> {
        (!self.is_listed).then(|| now - self.missed_at)
    }

    /// Records a message for a group that does not run on this `host`.
    pub(super) fn record_absence(
        &mut self,
        now: Instant,
        host: u64,
        group: u64,
        message: &Message,
    ) {
        match message.to.replica.0 {
            0 => return,
            id if id != host => return self.missed_at = now,
            _ => self.is_listed = true,
        }
        let is_working = match &message.body {
            Body::Ping(ping) => ping.is_caught_up,
            body => matches!(body, Body::Heartbeat(_) | Body::AppendEntries(_)),
        };
        if is_working && self.absent.len() < ITEMS_MAX {
            self.absent.insert(group, now);
        }
    }

    pub(super) fn absent(&self) -> Vec<u64> {
        self.absent.keys().copied().collect()
    }

    pub(super) fn is_absent(&self, group: u64) -> bool {
        self.absent.contains_key(&group)
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.absent.retain(|_, seen_at| now < *seen_at + MESSAGE_LIFETIME);
    }
}

impl Contact {
    pub(super) fn from_message(host: u64, message: &Message) -> Option<Self> {
        let (source, is_invitation) = match &message.body {
            Body::Ping(ping) if message.to.replica.0 == host => (&ping.source, ping.is_caught_up),
            Body::Join(join) if join.initial_members.iter().any(|member| member.id.0 == host) => {
                (&join.address, true)
            }
            _ => return None,
        };
        Some(Self {
            cluster: (message.cluster != Message::NO_CLUSTER).then_some(message.cluster),
            directory_id: message.to.directory_id,
            source: source.clone(),
            is_invitation,
        })
    }
}

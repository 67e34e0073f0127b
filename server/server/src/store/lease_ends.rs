//! When leases end. Only the leader knows: clients keep their leases alive in its memory, and nothing of that is replicated.
//!
//! A new leader gives each lease its full time, because it doesn't know what was kept alive. The end itself is a command, since all
//! replicas must delete the same keys at one place in the log.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use little_raft::raw::Question;
use prost::Message;

use super::{Reader, Store};
use crate::command::Lease;

const SECOND: u64 = 1_000_000_000;

/// A question to the leader about leases.
#[derive(Clone, PartialEq, Message)]
pub struct LeaseQuestion {
    /// The leases.
    #[prost(int64, repeated, tag = "1")]
    pub ids: Vec<i64>,
    /// Whether they are kept alive, and so get their full time again.
    #[prost(bool, tag = "2")]
    pub keeps_alive: bool,
}

/// The leader's answer.
#[derive(Clone, PartialEq, Message)]
pub struct LeaseAnswer {
    /// One for each lease, in the order of the question.
    #[prost(message, repeated, tag = "1")]
    pub times: Vec<LeaseTime>,
}

/// The time of a lease. It is all zeros for a lease that doesn't exist.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct LeaseTime {
    /// Seconds to live, as granted.
    #[prost(int64, tag = "1")]
    pub granted: i64,
    /// Seconds until it ends.
    #[prost(int64, tag = "2")]
    pub left: i64,
    /// Its end is proposed, and not decided yet. Ask again.
    #[prost(bool, tag = "3")]
    pub is_ending: bool,
}

/// The ends, in nanoseconds since 1970.
///
/// Invariant: `in_order` has one item for each one of `ends` that is not in `ending`.
#[derive(Debug, Default)]
pub struct Ends {
    /// The term in which this replica led when it last gave all leases their full time.
    term: u64,
    ends: BTreeMap<i64, u64>,
    in_order: BTreeSet<(u64, i64)>,
    /// The leases whose end is proposed.
    ending: BTreeSet<i64>,
}

impl Ends {
    /// Begins the time of a lease.
    pub fn begin(&mut self, lease: &Lease, now: u64) {
        self.remove(lease.id);
        let end = now.saturating_add((lease.ttl as u64).saturating_mul(SECOND));
        self.ends.insert(lease.id, end);
        self.in_order.insert((end, lease.id));
    }

    /// Forgets a lease.
    pub fn remove(&mut self, id: i64) {
        self.ending.remove(&id);
        if let Some(end) = self.ends.remove(&id) {
            self.in_order.remove(&(end, id));
        }
    }

    /// Returns when the first lease ends whose end is not proposed yet.
    pub fn first(&self) -> Option<u64> {
        self.in_order.first().map(|(end, _)| *end)
    }

    /// Returns the ids of all leases, earliest end first.
    pub fn ids(&self) -> Vec<i64> {
        let mut ids: Vec<_> = self.ends.iter().map(|(id, end)| (*end, *id)).collect();
        ids.sort_unstable();
        ids.into_iter().map(|(_, id)| id).collect()
    }

    /// Gives all leases their full time, if this replica leads in a new term.
    pub fn lead<'a>(&mut self, term: u64, now: u64, all: impl Iterator<Item = &'a Lease>) {
        if term > self.term {
            *self = Self {
                term,
                ..Self::default()
            };
            all.for_each(|lease| self.begin(lease, now));
        }
    }

    /// Takes the leases that have ended until `time`, but at most `count_max`, to propose their ends.
    fn take_ended(&mut self, time: u64, count_max: usize) -> Vec<i64> {
        let mut ids = Vec::new();
        while ids.len() < count_max
            && let Some((end, id)) = self.in_order.first().copied()
            && end <= time
        {
            self.in_order.remove(&(end, id));
            self.ending.insert(id);
            ids.push(id);
        }
        ids
    }

    /// Notes that a proposed end will never be applied.
    fn go_on(&mut self, id: i64) {
        if self.ending.remove(&id) {
            self.in_order.insert((self.ends[&id], id));
        }
    }

    fn time(&self, lease: &Lease, now: u64) -> LeaseTime {
        let end = self.ends.get(&lease.id).copied().unwrap_or(now);
        LeaseTime {
            granted: lease.ttl,
            left: (end.saturating_sub(now) / SECOND) as i64,
            is_ending: self.ending.contains(&lease.id),
        }
    }
}

impl Store {
    /// Answers a question about leases. This replica leads in `term`, and has applied all that was committed before.
    pub(super) fn lease_times(&self, question: &Question) -> Bytes {
        // The library confirms the term, and a question that can't be read gets no times.
        let asked = LeaseQuestion::decode(question.question.clone()).unwrap_or_default();
        let mut state = self.shared().write();
        let leases = &mut state.leases;
        leases.lead(question.term, question.time);
        let times = asked.ids.iter().map(|id| {
            let Some(lease) = leases.all().get(id).copied() else {
                return LeaseTime::default();
            };
            let time = leases.ends.time(&lease, question.time);
            if asked.keeps_alive && !time.is_ending {
                leases.ends.begin(&lease, question.time);
            }
            time
        });
        let times = times.collect();
        LeaseAnswer { times }.encode_to_vec().into()
    }
}

impl Reader {
    /// Gives all leases their full time, unless that was done in this term. For a leader that has applied all earlier terms.
    pub fn lead_leases(&self, term: u64, now: u64) {
        self.shared.write().leases.lead(term, now);
    }

    /// Returns when the first lease ends, on a leader.
    pub fn next_lease_end(&self) -> Option<u64> {
        self.shared.read().leases.ends.first()
    }

    /// Takes the leases that have ended until `time`, but at most `count_max`, to propose their ends. Until the outcome is known,
    /// nobody can keep them alive.
    pub fn take_ended_leases(&self, time: u64, count_max: usize) -> Vec<Lease> {
        let leases = &mut self.shared.write().leases;
        let ids = leases.ends.take_ended(time, count_max).into_iter();
        ids.filter_map(|id| leases.all().get(&id).copied())
            .collect()
    }

    /// Notes that the proposed end of a lease will never be applied.
    pub fn lease_goes_on(&self, id: i64) {
        self.shared.write().leases.ends.go_on(id);
    }
}

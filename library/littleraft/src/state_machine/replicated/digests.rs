//! The log entries with which replicas compare their states and responses, and the findings.
//!
//! The leader proposes [`Take`](DigestCommand::Take). Each process that this entry names reports
//! its hashes through the log, so that all replicas evaluate the same reports. A missing report
//! does not count as agreement.
//!
//! A process that started later is never named, so it skips the old comparisons in the log. Their
//! reports may come from binaries with another digest function.

use std::fmt;

use littleraft_core::ReplicaId;
use minicbor::{Decode, Encode};

use crate::error::Unavailable;

/// The payload of an entry of kind [`EntryKind::Digest`](littleraft_core::EntryKind::Digest).
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) enum DigestCommand {
    /// Requests the digest of the state at this entry from the processes with these ids, of which
    /// the last is the leader's. Without any, it ends the wait for the reports of a disputed one.
    #[n(0)]
    Take(#[n(0)] Vec<u64>),
    /// The digest that a replica computed.
    #[n(1)]
    Report(#[n(0)] ReplicaId, #[n(1)] DigestReport),
}

/// The digest of a replica's state at one index. Release 0.3.0 knows only the first two fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct DigestReport {
    /// The index of the state.
    #[n(0)]
    pub index: u64,
    /// The digest.
    #[n(1)]
    pub digest: u64,
    /// Whether the library has hashed the state, because the state machine has no `digest`.
    #[cbor(n(2), default)]
    pub is_automatic: bool,
    /// Whether the replica has requested this comparison as the leader.
    #[cbor(n(3), default)]
    pub is_leader: bool,
    /// Identifies the executable and the type of the state machine.
    #[n(4)]
    pub build: Option<u64>,
    /// The hash of the responses since the previous comparison, if the replica has computed all.
    #[n(5)]
    pub responses: Option<u64>,
}

impl DigestReport {
    /// Returns whether no upgrade can explain a difference between the two reports.
    pub(crate) fn has_build_of(&self, other: &Self) -> bool {
        self.build.is_some() && self.build == other.build
    }
}

/// A comparison in which another replica had a different state, or different responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct DigestMismatch {
    /// The index at which the states were compared.
    pub index: u64,
    /// A replica whose digest differed from this replica's.
    pub peer: ReplicaId,
    /// Whether a majority of the voters had that digest, so that this replica is the one that has
    /// diverged.
    pub is_outvoted: bool,
}

impl fmt::Display for DigestMismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { index, peer, .. } = self;
        let majority = if self.is_outvoted { " and the majority" } else { "" };
        write!(
            f,
            "the state digest at index {index} differs from that of replica {peer}{majority}; \
             unless an upgrade is changing the digest function, the states have diverged"
        )
    }
}

/// The finding that this replica has diverged from the history that the cluster serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Divergence {
    /// This replica's report.
    #[n(0)]
    pub(crate) ours: DigestReport,
    /// The index of the last comparison in which it has agreed with a majority, or zero.
    #[n(1)]
    pub(crate) agreed_at: u64,
    /// A replica of the same executable, which continues.
    #[n(2)]
    pub(crate) peer: ReplicaId,
    /// Whether the states were equal, and only the responses have differed.
    #[n(3)]
    pub(crate) has_equal_state: bool,
    /// Whether the replica has since restarted with another executable.
    #[cbor(skip)]
    pub(crate) has_new_build: bool,
}

impl From<Divergence> for Unavailable {
    fn from(divergence: Divergence) -> Self {
        Self::Diverged(divergence.to_string())
    }
}

impl fmt::Display for Divergence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (first, last, peer) = (self.agreed_at + 1, self.ours.index, self.peer);
        let (subject, exclusion) = if self.has_equal_state {
            ("responses have", "mark that field of the response `#[serde(skip)]`")
        } else {
            ("state has", "implement a `digest` that omits it")
        };
        write!(
            f,
            "this replica is paused, because its {subject} diverged from replica {peer} within \
             entries {first} to {last}; {}; repair one paused replica at a time: stop it, move its \
             data directory aside, and start it again; if the difference is harmless, {exclusion} \
             or set `Config::digest_interval = None` instead, either of which ends the pause",
            if self.has_new_build { NEW_BUILD_HINT } else { CAUSES_HINT }
        )
    }
}

const CAUSES_HINT: &str = "usually, `apply` depends on the system clock instead of `context.time`, \
    on random numbers, on the order of a hash table or on a `serde(skip)` field, or the data was \
    edited or restored from a disk image; correct the program, and restart all replicas, beginning \
    with those that are not paused";
const NEW_BUILD_HINT: &str = "its program has changed since, so it resumes by itself if its state \
    agrees again, and otherwise needs a repair";

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use littleraft_core::Codec;

    use super::*;

    #[test]
    fn digest_command_round_trips() {
        let report = DigestReport { build: Some(6), is_leader: true, ..DigestReport::default() };
        for command in
            [DigestCommand::Take(vec![1, 2]), DigestCommand::Report(ReplicaId(3), report)]
        {
            assert_eq!(DigestCommand::from_bytes(command.to_bytes()), Ok(command));
        }
        assert!(DigestCommand::from_bytes(Bytes::from_static(&[7])).is_err());
    }

    #[test]
    fn report_of_0_3_0_has_no_build() {
        let report = DigestReport::from_bytes(Bytes::from_static(&[0x82, 4, 5])).unwrap();
        assert_eq!(report, DigestReport { index: 4, digest: 5, ..DigestReport::default() });
        assert!(!report.has_build_of(&report));
    }
}

//! The log entries with which replicas compare their states and responses, and the findings.
//!
//! The leader proposes [`Take`](DigestCommand::Take). Each process that this entry names reports
//! its hashes through the log, so that all replicas evaluate the same reports. A process that
//! started later is never named, so it skips the old comparisons in the log.

use std::fmt;

use littleraft_core::ReplicaId;
use minicbor::{Decode, Encode};

use crate::error::Unavailable;

/// The payload of an entry of kind [`EntryKind::Digest`](littleraft_core::EntryKind::Digest).
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) enum DigestCommand {
    /// Requests the digest of the state at this entry from the processes with these ids, of which
    /// the last is the leader's. Without any, it ends the wait for the missing reports.
    #[n(0)]
    Take(#[n(0)] Vec<u64>),
    /// The digest that a replica computed. It replaces an earlier report for the same index.
    #[n(1)]
    Report(#[n(0)] ReplicaId, #[n(1)] DigestReport),
}

/// The digest of a replica's state at one index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct DigestReport {
    #[n(0)]
    pub index: u64,
    #[n(1)]
    pub digest: u64,
    /// Whether the library has hashed the state, because the state machine has no `digest`.
    #[cbor(n(2), default)]
    pub is_automatic: bool,
    /// Whether the replica has requested this comparison as the leader.
    #[cbor(n(3), default)]
    pub is_leader: bool,
    /// Identifies the code of the state machine.
    #[n(4)]
    pub build: Option<u64>,
    /// The hash of the responses since the previous comparison, if the replica has computed all.
    #[n(5)]
    pub responses: Option<u64>,
    /// The `VERSION` of the state machine. Release 0.4 omits it, and has another hash function.
    #[n(6)]
    pub version: Option<u32>,
    #[cbor(n(7), default)]
    pub is_paused: bool,
    /// Whether the process has seen the hash of its state change in an encoding and decoding.
    #[cbor(n(8), default)]
    pub is_unstable: bool,
}

/// How two reports differ, from the weakest evidence of a divergence to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Difference {
    /// The digests of two builds differ, as they may after a harmless change of a type.
    Build,
    Responses,
    /// The digests differ, but that of a state is known to depend on its encoding.
    Encoding,
    State,
}

/// A comparison in which another replica had a different state, or different responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct DigestMismatch {
    /// The index at which the states were compared.
    pub index: u64,
    /// A replica whose digest or responses differed from this replica's.
    pub peer: ReplicaId,
    /// Whether the states differed, and a majority of the voters had that replica's.
    pub is_outvoted: bool,
    #[serde(skip)]
    pub(crate) difference: Difference,
}

impl DigestMismatch {
    /// Returns whether an upgrade can explain the difference.
    #[doc(hidden)]
    pub fn is_between_builds(&self) -> bool {
        self.difference == Difference::Build
    }
}

impl fmt::Display for DigestMismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { index, peer, .. } = self;
        let majority = if self.is_outvoted { " and the majority" } else { "" };
        let subject = if self.difference == Difference::Responses { "response" } else { "state" };
        let hint = match self.difference {
            Difference::Build => BUILD_HINT,
            Difference::Responses => RESPONSES_HINT,
            Difference::Encoding => ENCODING_HINT,
            Difference::State => "the states have diverged",
        };
        write!(
            f,
            "the {subject} digest at index {index} differs from that of replica {peer}{majority}; \
             {hint}"
        )
    }
}

const BUILD_HINT: &str = "that is another build, so the states have diverged unless an upgrade is \
    changing their type or their digest";
const RESPONSES_HINT: &str = "the states are equal, so check whether responses depend on the order \
    of a hash table, for example in the text of an error";
const ENCODING_HINT: &str = "this pauses no replica, because the hash changes when the state is \
    encoded and decoded, as that of a hash table within bytes does; implement `digest`";

/// The reason why this replica is paused. Release 0.4 has also stored a field with the number 3.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Divergence {
    /// This replica's report in the comparison that has paused it.
    #[n(0)]
    pub(crate) ours: DigestReport,
    /// The index of the last comparison in which it has agreed with a majority, or zero.
    #[n(1)]
    pub(crate) agreed_at: u64,
    /// A replica that has won.
    #[n(2)]
    pub(crate) peer: ReplicaId,
    /// Whether the replica has also lost after all others could check their hash, so that a state
    /// that becomes unstable later does not end the pause.
    #[cbor(n(4), default)]
    pub(crate) is_proven: bool,
    /// Whether it has lost the last comparison, and no missing report could have changed that.
    #[cbor(skip)]
    pub(crate) is_decided: bool,
}

impl From<Divergence> for Unavailable {
    fn from(divergence: Divergence) -> Self {
        Self::Diverged(divergence.to_string())
    }
}

impl fmt::Display for Divergence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (first, last, peer) = (self.agreed_at + 1, self.ours.index, self.peer);
        write!(
            f,
            "this replica is paused until its state agrees again, because that state has diverged \
             from replica {peer} within entries {first} to {last}; {CAUSES_HINT}; {FIND_HINT}; {}; \
             {ACCEPT_HINT}",
            if self.is_decided { REPAIR_HINT } else { WAIT_HINT }
        )
    }
}

const CAUSES_HINT: &str = "usually, `apply` depends on the system clock instead of `context.time`, \
    on random numbers, on the order of a hash table or on a `serde(skip)` field, or the data was \
    edited or restored from a disk image; correct the program, or omit a harmless difference from \
    its `digest`";
const FIND_HINT: &str = "to find the field that differs, stop the writes, and `diff` the sorted \
    output of `littleraft-admin state --endpoints ADDRESS` for both replicas";
const REPAIR_HINT: &str = "if the other replicas accept writes, repair one paused replica at a \
    time: stop it, move its data directory aside, and start it again";
const WAIT_HINT: &str = "no majority has decided which state is correct, so keep all data, and \
    start the voters that are down";
const ACCEPT_HINT: &str = "if only paused replicas remain, choose the state of one: stop it, delete \
    the file `refuted` in its data directory, and start it again";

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
    fn logged_report_of_0_3_0_decodes() {
        let report = DigestReport::from_bytes(Bytes::from_static(&[0x82, 4, 5])).unwrap();
        assert_eq!(report, DigestReport { index: 4, digest: 5, ..DigestReport::default() });
    }

    #[test]
    fn stored_pause_of_0_4_0_decodes_and_advises_no_repair() {
        let stored = Bytes::from_static(&[0x84, 0x86, 9, 5, 0xf5, 0xf4, 6, 7, 4, 2, 0xf5]);
        let text = Divergence::from_bytes(stored).unwrap().to_string();
        assert!(text.contains("replica 2 within entries 5 to 9") && !text.contains("aside"));
    }
}

use bytes::Bytes;
use little_raft_core::{LogId, Member};

use super::*;

/// A log and its effect on the versions.
#[derive(Default)]
struct Log {
    versions: Versions,
    last: u64,
}

/// Returns a voter whose directory id is its replica id.
fn voter(id: u64) -> Member {
    Member {
        directory_id: Some(id),
        ..Member::voter(id, "")
    }
}

impl Log {
    /// Returns a cluster at version 1 with the voters 1 to 3.
    fn new() -> Self {
        let mut log = Self::default();
        log.command(VersionCommand::Initial(1));
        log.members([1, 2, 3].map(voter));
        log
    }

    fn append(&mut self, kind: EntryKind, payload: Bytes) {
        self.last += 1;
        let entry = Entry {
            position: LogId::new(self.last, 1),
            proposal: 0,
            kind,
            time: 0,
            checksum: 0,
            payload,
        };
        self.versions
            .apply(&entry)
            .expect("payload should be valid");
        let restored = Versions::from_bytes(self.versions.to_bytes());
        assert_eq!(restored.as_ref(), Ok(&self.versions));
    }

    fn command(&mut self, command: VersionCommand) {
        self.append(EntryKind::Version, command.to_bytes());
    }

    fn members(&mut self, members: impl IntoIterator<Item = Member>) {
        let payload = Membership::initial(members).to_bytes();
        self.append(EntryKind::Membership, payload);
    }

    fn report(&self, id: u64, version: u32) -> Option<Report> {
        self.versions.missing_report(ReplicaId(id), id, version)
    }

    /// Runs the replicas `(id, binary version)` until they have nothing to report. Returns the
    /// cluster version and the blockers.
    fn run(&mut self, replicas: &[(u64, u32)]) -> (u32, Vec<u64>) {
        while let Some(report) = replicas
            .iter()
            .find_map(|replica| self.report(replica.0, replica.1))
        {
            assert!(self.last < 100, "reporting should terminate");
            self.command(VersionCommand::Report(report));
        }
        let blockers = self.versions.blockers().into_iter().map(|id| id.0);
        (self.versions.cluster(), blockers.collect())
    }
}

#[test]
fn initial_version_counts_only_after_no_ops() {
    let mut log = Log::default();
    log.append(EntryKind::Noop, Bytes::new());
    log.command(VersionCommand::Initial(3));
    log.command(VersionCommand::Initial(4));
    assert_eq!(log.versions.cluster(), 3);

    let mut log = Log::default();
    log.members([voter(1)]);
    log.command(VersionCommand::Initial(3));
    assert_eq!(log.versions.cluster(), 0);
}

#[test]
fn members_at_the_cluster_version_report_nothing() {
    let mut log = Log::new();
    assert_eq!(log.run(&[(1, 1), (2, 1), (3, 1)]), (1, vec![]));
    assert_eq!(log.last, 2);
}

#[test]
fn version_rises_to_the_lowest_supported_one() {
    let mut log = Log::new();
    assert_eq!(log.run(&[(1, 3), (2, 1), (3, 1)]), (1, vec![2, 3]));
    assert_eq!(log.run(&[(1, 3), (2, 3), (3, 2)]), (2, vec![3]));
    assert_eq!(log.run(&[(1, 3), (2, 3), (3, 3)]), (3, vec![]));
}

#[test]
fn member_that_is_down_blocks_despite_its_report() {
    let mut log = Log::new();
    log.run(&[(1, 2), (2, 1), (3, 1)]);
    assert_eq!(log.run(&[(2, 2), (3, 2)]), (1, vec![1]));
    // It comes back with the old binary.
    assert_eq!(log.run(&[(1, 1), (2, 2), (3, 2)]), (1, vec![1]));
    assert_eq!(log.run(&[(1, 2), (2, 2), (3, 2)]), (2, vec![]));
}

#[test]
fn delayed_report_confirms_no_later_round() {
    let mut log = Log::new();
    let delayed = log
        .report(1, 2)
        .expect("upgraded member should have a report");
    log.run(&[(1, 2)]);
    log.run(&[(2, 2), (3, 2)]);
    log.command(VersionCommand::Report(delayed));
    assert_eq!(log.run(&[]), (1, vec![1]));
}

#[test]
fn learner_blocks_but_witness_does_not() {
    let mut log = Log::new();
    let mut members = [1, 2, 3].map(voter);
    members[1].role = Some(little_raft_core::Role::Learner);
    members[2].witness = true;
    log.members(members);
    assert_eq!(log.run(&[(1, 2)]), (1, vec![2]));
    assert_eq!(log.run(&[(1, 2), (2, 2)]), (2, vec![]));
}

#[test]
fn added_member_blocks_until_it_is_removed() {
    let mut log = Log::new();
    log.members([1, 2, 3, 4].map(voter));
    let upgraded = [(1, 2), (2, 2), (3, 2)];
    assert_eq!(log.run(&upgraded), (1, vec![4]));
    log.members([1, 2, 3].map(voter));
    assert_eq!(log.run(&upgraded), (2, vec![]));
}

#[test]
fn reports_of_a_replaced_directory_do_not_count() {
    let mut log = Log::new();
    let delayed = log
        .report(3, 2)
        .expect("upgraded member should have a report");
    log.run(&[(3, 2)]);
    let mut members = [1, 2, 3].map(voter);
    members[2].directory_id = Some(33);
    log.members(members);
    log.command(VersionCommand::Report(delayed));
    assert_eq!(log.run(&[(3, 2)]), (1, vec![]));
    assert_eq!(log.run(&[(1, 2), (2, 2), (3, 2)]), (1, vec![3]));
}

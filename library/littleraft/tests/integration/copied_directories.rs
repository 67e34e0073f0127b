//! Tests for replicas that run on a copy of a data directory. Copying a data directory is
//! unsupported, and is not detected in general, but it must not stop the cluster.

use std::path::Path;

use crate::common::{
    Dir, Journal, VirtualTime, Watchdog, await_entry, copy_dir, members, outcome, stop,
    test_builder, timing, until,
};
use littleraft::status::State;
use littleraft::{Builder, Replica};

fn builder(id: u64, members: &[(u64, String)], dir: &Path) -> Builder<Journal> {
    let builder = test_builder::<Journal>(id).members(members.to_vec());
    builder.data_dir(dir).timing(timing())
}

/// A leader with two followers. The directory `copy` is a copy of the first follower's data
/// directory, taken before that follower last restarted.
struct Three {
    leader: Replica<Journal>,
    follower: Replica<Journal>,
    other: Replica<Journal>,
    members: Vec<(u64, String)>,
    dir: Dir,
    _watchdog: Option<Watchdog>,
}

impl Three {
    fn new(name: &str) -> Self {
        let watchdog = Watchdog::unless_virtual();
        let dir = Dir::new(name);
        let members = members(4);
        let three = &members[..3];
        let start = |id: u64| {
            let started = builder(id, three, &dir.0.join(id.to_string()));
            started
                .start(Journal::default)
                .expect("replica should start")
        };
        let mut cluster: Vec<_> = (1..=3).map(start).collect();
        outcome(cluster[0].propose("a".into())).expect("proposal should succeed");
        cluster.iter().for_each(await_entry);
        let leader = until("a leader", || cluster[0].status().leader);
        let at = cluster.iter().position(|replica| replica.id() == leader);
        let leader = cluster.remove(at.expect("leader should be a member"));
        let id = cluster[0].id().0;
        stop([cluster.remove(0)]);
        copy_dir(&dir.0.join(id.to_string()), &dir.0.join("copy"));
        let follower = start(id);
        outcome(follower.propose("b".into())).expect("proposal should succeed");
        Self {
            leader,
            follower,
            other: cluster.remove(0),
            members,
            dir,
            _watchdog: watchdog,
        }
    }

    /// Returns a builder for a replica that uses the copied data directory.
    fn copy(&self) -> Builder<Journal> {
        let id = self.follower.id().0;
        builder(id, &self.members[..3], &self.dir.0.join("copy"))
    }
}

#[test]
fn member_restored_from_copy_catches_up() {
    let _time = VirtualTime::start();
    let three = Three::new("goes-back");
    let term = three.leader.status().term;
    let copy = three.copy();
    stop([three.follower]);
    let restored = copy.start(Journal::default).expect("replica should start");
    outcome(three.leader.propose("c".into())).expect("proposal should succeed");
    let commands = outcome(restored.read(|journal| journal.commands.clone()));
    assert_eq!(commands.expect("read should succeed"), ["a", "b", "c"]);
    assert_eq!(three.leader.status().term, term);
}

#[test]
fn running_copy_does_not_displace_original() {
    let three = Three::new("beside");
    // With the other follower stopped, the leader needs the original replica (not its copy) to form
    // a quorum.
    stop([three.other.clone()]);
    // The copy listens on an address that is not in the membership.
    let address = &three.members[3].1;
    let copy = three.copy().listen(address).start(Journal::default);
    let copy = copy.expect("replica should start");
    until("the copy starts campaigning", || {
        (copy.status().state != State::Follower).then_some(())
    });
    outcome(three.leader.propose("c".into())).expect("proposal should succeed");
    stop([copy]);
}

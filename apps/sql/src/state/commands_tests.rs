//! Tests of invalid commands, and of the formats that all replicas must agree on.

use littleraft::raw::{Bytes, RawStateMachine};

use crate::files::open::Change;
use crate::files::pages::{PAGE_BYTES, Page, checksum_with};
use crate::fixtures::{TestReplica, unstaged};
use crate::state::catalog::DEFAULT;
use crate::state::command::Action;
use crate::state::machine::Machine;
use crate::state::staged::Progress;

/// Returns commands that each differ from a valid change in one way.
fn invalid_commands(replica: &TestReplica, valid: &Change) -> Vec<Action> {
    let page = |number, bytes| Page {
        number,
        content: vec![7; bytes].into(),
    };
    let first = |offset: usize, byte| {
        let mut content = valid.pages[0].content.to_vec();
        content[offset] = byte;
        Page {
            number: 1,
            content: content.into(),
        }
    };
    let mut commands = Vec::new();
    let mut invalid_pages = vec![page(1, 10), page(2, 0), page(2, PAGE_BYTES + 1)];
    invalid_pages.extend([0, 1, 99, u32::MAX].map(|number| page(number, PAGE_BYTES)));
    // Corrupt these header fields: the magic string, page size, versions, payload fractions, page
    // count, schema format, auto_vacuum mode, encoding and stamp.
    invalid_pages
        .extend([0, 16, 18, 19, 21, 28, 31, 47, 55, 59, 72].map(|offset| first(offset, 255)));
    invalid_pages.extend([first(31, 0), first(31, 1)]);
    for page in invalid_pages {
        let mut change = valid.clone();
        change.pages.retain(|other| other.number != page.number);
        change.pages.push(page.clone());
        // Fix the checksum where possible, so that it is not the reason for the rejection.
        if page.content.len() == PAGE_BYTES {
            let pages = change.pages.iter().cloned().map(Ok);
            change.checksum =
                checksum_with(&replica.client(), pages).expect("pages should be readable");
        }
        commands.push(unstaged(change));
    }
    let mut twice = valid.clone();
    twice.pages.push(valid.pages[0].clone());
    commands.push(unstaged(twice));
    let stage = |change, pages| Action::Stage(Progress { change, pages: 0 }, pages);
    commands.extend([
        stage(0, valid.pages.clone()),
        stage(1, vec![]),
        stage(1, vec![page(2, 5)]),
    ]);
    commands
}

#[test]
fn invalid_command_is_rejected_before_and_after_restart() {
    let mut replica = TestReplica::new();
    let create = unstaged(replica.write("CREATE TABLE a (x)"));
    assert!(replica.apply(&create));
    let valid = replica.write("CREATE TABLE b (x); INSERT INTO a VALUES (1)");
    let invalid = invalid_commands(&replica, &valid);
    let apply_remaining = |replica: &mut TestReplica| {
        let catalog = replica.machine.shared.catalog.lock().clone();
        for (number, command) in invalid.iter().enumerate() {
            assert!(!replica.apply(command), "command {number}");
        }
        assert_eq!(*replica.machine.shared.catalog.lock(), catalog);
        assert!(replica.apply(&unstaged(valid.clone())));
        assert_eq!(replica.dump(), ["a: [[Integer(1)]]", "b: []"]);
    };
    apply_remaining(&mut replica);
    let mut replica = replica.restart(|_| {});
    assert!(replica.apply(&create));
    apply_remaining(&mut replica);
}

#[test]
fn unparsable_pages_do_not_stop_a_replica() {
    let mut replica = TestReplica::new();
    let valid = replica.write("CREATE TABLE a (x)");
    let mut garbage = valid.clone();
    let mut first = garbage.pages[0].content.to_vec();
    first[100..].fill(7);
    garbage.pages[0].content = first.into();
    let pages = garbage.pages.iter().cloned().map(Ok);
    garbage.checksum = checksum_with(&replica.client(), pages).expect("pages should be readable");
    let garbage = unstaged(garbage);
    assert!(replica.apply(&garbage));

    let mut replica = replica.restart(|_| {});
    assert!(replica.apply(&garbage));
    assert!(replica.database(DEFAULT).open_verified().is_ok());
    // A backup can replace the unparsable pages.
    assert!(replica.apply(&unstaged(Change { base: 1, ..valid })));
    assert_eq!(replica.dump(), ["a: []"]);
}

#[test]
fn unknown_commands_do_not_decode() {
    let encoding = Machine::COMMAND_ENCODING;
    let valid = (encoding.encode)(&Action::Delete("a".into()).into()).unwrap();
    let other_format = [&[valid[0] + 1], &valid[1..]].concat();
    let other_action = vec![valid[0], 99, 0];
    for bytes in [Vec::new(), other_format, other_action] {
        assert!((encoding.decode)(&Bytes::from(bytes)).is_err());
    }
}

/// A replica stops if its digest differs, so a change of this value would break rolling upgrades.
#[test]
fn digest_is_stable() {
    let mut replica = TestReplica::new();
    assert!(replica.apply(&Action::Create("other".into(), Default::default())));
    assert_eq!(replica.machine.digest(), Some(17_410_934_527_264_408_144));
}

//! State machines on existing databases: transactions per command, syncs and views.

use std::fs;
use std::sync::atomic::Ordering;

use littleraft::error::ProposeError;
use littleraft::internal::FatalCause;
use littleraft::membership::MemberChange;
use littleraft::request::ProposeOptions;
use tempfile::TempDir;

use crate::common::hosts::{Hosts, await_stop, await_voters};
use crate::common::log::is_compacted;
use crate::common::store::{CRASH, FATAL, Mode, Store, total};
use crate::common::{reduce_voters, response, stop, test_config, until, until_some, wait};

#[test]
fn command_that_the_store_has_committed_is_not_applied_again() {
    let hosts = Hosts::new();
    let replica = hosts.try_start_store(hosts.initial(1, 1), Mode::PerCommand).unwrap();
    let mut session = wait(replica.register_session()).unwrap();
    let options = ProposeOptions::new().request_id(session.next_request_id());
    assert!(wait(replica.propose_with(CRASH, options)).is_err());
    stop([replica]);

    let replica = hosts.try_start_store(hosts.initial(1, 1), Mode::PerCommand).unwrap();
    assert_eq!(total(&replica), CRASH);
    let retried = response(replica.propose_with(CRASH, options));
    assert!(
        matches!(retried, Err(ProposeError::ResponseDiscarded { number: 1, .. })),
        "{retried:?}"
    );
    let options = ProposeOptions::new().request_id(session.next_request_id());
    assert_eq!(response(replica.propose_with(1, options)), Ok(CRASH + 1));
}

#[test]
fn undeclared_index_is_rejected() {
    let hosts = Hosts::new();
    let replica = hosts.try_start_store(hosts.initial(1, 1), Mode::Undeclared).unwrap();
    assert_eq!(wait(replica.propose(1)), Ok(1));
    assert!(wait(replica.propose(CRASH)).is_err());
    stop([replica]);
    let error = hosts.try_start_store(hosts.initial(1, 1), Mode::Undeclared).unwrap_err();
    assert!(error.to_string().contains("`applied_index`"), "{error}");
}

#[test]
fn fatal_error_stops_the_replica() {
    let hosts = Hosts::new();
    let replica = hosts.try_start_store(hosts.initial(1, 1), Mode::PerCommand).unwrap();
    drop(replica.propose(FATAL));
    let reason = until_some("the stop", || replica.status().stopped);
    assert_eq!(reason, FatalCause::Machine("fsync failed".into()).into());
}

#[test]
fn store_is_synced_so_that_the_log_can_be_compacted() {
    let hosts = Hosts::new();
    let builder =
        hosts.initial(1, 1).config(test_config(|config| config.retained_entries = Some(10)));
    let replica = hosts.try_start_store(builder, Mode::Buffered).unwrap();
    until("a compaction", || {
        wait(replica.propose(1)).unwrap();
        is_compacted(&replica, 1)
    });
}

#[test]
fn store_that_never_syncs_is_reported() {
    let hosts = Hosts::new();
    let replica = hosts.try_start_store(hosts.initial(1, 1), Mode::NeverSyncs).unwrap();
    let error = until_some("the report", || {
        let proposals: Vec<_> = (0..10_000).map(|_| replica.propose(1)).collect();
        for proposal in proposals {
            // Only the growth of the log matters.
            let _ = wait(proposal);
        }
        replica.status().snapshot_error
    });
    assert!(error.contains("DurableStateMachine::sync"), "{error}");
}

#[test]
fn stored_commands_are_committed_and_visible_without_a_leader() {
    let hosts = Hosts::new();
    let [first, second, third] = hosts.start_three_stores(|builder| builder);
    let index = wait(second.propose_with(1, ProposeOptions::new())).unwrap().index;
    assert_eq!(total(&first), 101);
    drop(first.propose(CRASH));
    until_some("the crash", || first.status().stopped);
    stop([first, second, third]);

    let first = hosts.start_store(hosts.initial(1, 3));
    let stale = wait(first.read_stale(|store| store.current.clone())).unwrap();
    assert!(stale.value.applied > index && stale.applied >= stale.value.applied);
    until("the replay", || first.status().applied >= stale.value.applied);
}

#[test]
fn restore_is_repeated_after_a_crash_before_the_commit() {
    let hosts = Hosts::new();
    hosts.fill_store(1);
    let first = hosts.try_start_store(hosts.initial(1, 1).import(), Mode::PerCommand).unwrap();
    // A replica that joins could be promoted before it crashes, which would cost the quorum.
    let second = hosts.idle(2).start_durable(Store::crashing).unwrap();
    wait(first.change_members(MemberChange::new().add_learner(2, hosts.address(2)))).unwrap();
    await_stop(&second);
    stop([second]);
    assert_eq!(wait(first.propose(1)), Ok(101));
    assert_eq!(total(&hosts.try_start_store(hosts.idle(2), Mode::PerCommand).unwrap()), 101);
}

/// On Linux, `/dev/shm` is another file system, to which the state cannot be renamed.
#[test]
fn view_survives_a_repair_of_the_state_in_its_own_directory() {
    let hosts = Hosts::new();
    let mode = Mode::PerCommand;
    let elsewhere = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
    let state_dir = elsewhere.path().join("store");
    // An imported cluster has no complete log, so the repair installs a snapshot.
    hosts.fill_store(1);
    let first = hosts.try_start_store(hosts.initial(1, 1).import(), mode).unwrap();
    let second = hosts.try_start_store(hosts.joining(2, 1).state_dir(&state_dir), mode).unwrap();
    await_voters(&second);
    // A repair needs the other members to form a majority.
    reduce_voters(&first, MemberChange::new().demote(2));
    assert_eq!(total(&second), 100);
    let view = wait(second.read(Store::view)).unwrap().unwrap();

    // A report that the check does not confirm has no effect.
    second.report_corruption(|store| store.view().map(drop));
    wait(second.read(|store| store.is_corrupt.store(true, Ordering::SeqCst))).unwrap();
    second.report_corruption(|store| store.view().map(drop));
    until_some("the repair", || wait(second.read(Store::view)).ok()?.ok());
    until_some("a write", || wait(first.propose(0)).ok());
    assert_eq!((view.total, total(&second)), (100, 100));
    assert!(state_dir.join("record").exists());
    until("the repair", || {
        second.status().repair.is_some_and(|repair| repair.finished_at.is_some())
    });
    assert_eq!(fs::read_dir(elsewhere.path()).unwrap().count(), 2, "the old state should be kept");
    stop([first, second]);
}

#[test]
fn conformance_check_commits_and_reopens_a_store() {
    let check = |mode| {
        let dir = TempDir::new().unwrap();
        littleraft_testing::durable_state_machine(
            dir.path(),
            |dir| Store::open(dir, mode),
            [1, 2, 3],
        )
    };
    assert_eq!([Mode::PerCommand, Mode::Buffered].map(check), [Ok(()), Ok(())]);
    let violation = check(Mode::NeverSyncs).unwrap_err();
    assert!(violation.requirement.contains("durable"), "{violation}");
}

#[test]
fn state_of_a_newer_release_is_kept_even_if_the_log_is_corrupt() {
    let hosts = Hosts::new();
    let [_first, _second, third] = hosts.start_three_stores(|builder| builder);
    stop([third]);
    hosts.corrupt_logged_membership(3);
    let mut store = hosts.open_store(3, Mode::PerCommand);
    // A CBOR value that is not a struct, with a valid checksum.
    store.current.library = [&[0xf5][..], &crc32c::crc32c(&[0xf5]).to_le_bytes()].concat();
    store.write().unwrap();

    let error = hosts.try_start_store(hosts.initial(3, 3), Mode::PerCommand).unwrap_err();
    assert!(error.to_string().contains("use the binary that wrote it"), "{error}");
    hosts.assert_data_is_kept(3);
}

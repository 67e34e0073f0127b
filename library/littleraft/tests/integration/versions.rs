//! The versions of a state machine, which keep a new command out of the log until every member can
//! apply it.

use std::fmt::Debug;
use std::io::Cursor;
use std::time::Duration;

use littleraft::error::{MembersError, ProposeError};
use littleraft::internal::FatalCause;
use littleraft::membership::{MemberChange, ReplicaId};
use littleraft::raw::Snapshot;
use littleraft::request::ProposeOptions;
use littleraft::{Builder, Context, Replica, StateMachine};
use littleraft_admin::offline::{Backup, take_backup};
use littleraft_core::message::Body;
use serde::{Deserialize, Serialize};

use crate::common::filter::Filter;
use crate::common::hosts::{Hosts, await_status, await_stop, await_voters, make_leader, read};
use crate::common::{await_start, start_failure, stop, test_config, time, wait};

/// A release that records each command, and the cluster's version when it was applied. A command is
/// the version that it requires.
#[derive(Default, Serialize, Deserialize)]
struct Release<const VERSION: u32>(Vec<(u32, u32)>);

impl<const VERSION: u32> StateMachine for Release<VERSION> {
    type Command = u32;
    type Response = u32;

    const VERSION: u32 = VERSION;

    fn required_version(command: &u32) -> u32 {
        *command
    }

    fn apply(&mut self, command: u32, context: &Context) -> u32 {
        assert!(command <= VERSION, "this release cannot apply the command");
        self.0.push((command, context.version));
        context.version
    }
}

type Old = Release<0>;
type New = Release<1>;

fn start<const V: u32>(hosts: &Hosts, builder: Builder<Release<V>>) -> Replica<Release<V>> {
    hosts.track(builder.start(Release::default).unwrap())
}

fn history<const V: u32>(replica: &Replica<Release<V>>) -> Vec<(u32, u32)> {
    read(replica, |release| release.0.clone())
}

/// Bootstraps three replicas of the old release, applies one command, and stops them.
fn run_old_release(hosts: &Hosts) {
    let replicas: [Replica<Old>; 3] = [1, 2, 3].map(|id| start(hosts, hosts.initial(id, 3)));
    assert_eq!(wait(replicas[0].propose(0)), Ok(0));
    replicas.iter().for_each(await_voters);
    stop(replicas);
}

/// Returns three replicas of the new release, whose upgrade has not been finished.
fn upgrade_all(hosts: &Hosts) -> [Replica<New>; 3] {
    run_old_release(hosts);
    [1, 2, 3].map(|id| start(hosts, hosts.initial(id, 3)))
}

#[track_caller]
fn assert_too_new<T: Debug>(result: Result<T, ProposeError>) {
    let is_too_new = matches!(result, Err(ProposeError::TooNew { needed: 1, current: 0, .. }));
    assert!(is_too_new, "{result:?}");
}

/// Returns the older and the unreachable members that prevent an upgrade to version 1.
#[track_caller]
fn obstacles(result: Result<u32, MembersError>) -> [Vec<u64>; 2] {
    let Err(MembersError::NotUpgraded { version: 1, older, unreachable, .. }) = result else {
        panic!("unexpected result: {result:?}");
    };
    [older, unreachable].map(|ids| ids.into_iter().map(u64::from).collect())
}

#[test]
fn early_command_stays_out_of_the_log_and_allows_a_rollback() {
    let hosts = Hosts::new();
    run_old_release(&hosts);
    let old: [Replica<Old>; 2] = [1, 2].map(|id| start(&hosts, hosts.initial(id, 3)));
    let new: Replica<New> = start(&hosts, hosts.initial(3, 3));
    make_leader(&old[0]);
    assert_too_new(wait(new.propose(1)));
    make_leader(&new);
    let request_id = wait(new.register_session()).unwrap().next_request_id();
    assert_too_new(wait(new.propose_with(1, ProposeOptions::new().request_id(request_id))));
    assert_eq!(wait(new.propose(0)), Ok(0));

    assert_eq!(obstacles(wait(new.finish_upgrade())), [vec![1, 2], vec![]]);
    assert_eq!(obstacles(wait(old[0].finish_upgrade())), [vec![1, 2], vec![]]);
    stop([new]);
    let rolled_back: Replica<Old> = start(&hosts, hosts.initial(3, 3));
    assert_eq!(history(&rolled_back), [(0, 0), (0, 0)]);
    assert_eq!(wait(rolled_back.finish_upgrade()), Ok(0));
}

#[test]
fn finished_upgrade_allows_the_command_and_changes_the_context() {
    let hosts = Hosts::new();
    let replicas = upgrade_all(&hosts);
    assert_too_new(wait(replicas[0].propose(1)));
    assert_eq!(wait(replicas[0].propose(0)), Ok(0));
    assert_eq!(wait(replicas[1].finish_upgrade()), Ok(1));
    assert_eq!(replicas[1].status().membership.state_machine_version, 1);
    assert_eq!(wait(replicas[2].propose(1)), Ok(1));
    assert_eq!(wait(replicas[0].finish_upgrade()), Ok(1));

    let expected = [(0, 0), (0, 0), (1, 1)];
    assert_eq!(replicas.each_ref().map(history), [expected; 3]);
    stop(replicas);
    let restarted: [Replica<New>; 3] = [1, 2, 3].map(|id| start(&hosts, hosts.initial(id, 3)));
    assert_eq!(wait(restarted[0].propose(1)), Ok(1));
}

#[test]
fn concurrent_calls_all_finish_the_upgrade() {
    let hosts = Hosts::new();
    let calls = upgrade_all(&hosts).map(|replica| replica.finish_upgrade());
    assert_eq!(calls.map(wait), [Ok(1), Ok(1), Ok(1)]);
}

#[test]
fn lagging_replica_accepts_the_command_and_keeps_the_order() {
    let hosts = Hosts::new();
    let [one, _two, three] = upgrade_all(&hosts);
    make_leader(&one);
    assert_eq!(history(&three), [(0, 0)]);
    hosts.hub().delay_link(1, 3, Duration::from_millis(100));
    assert_eq!(wait(one.finish_upgrade()), Ok(1));
    assert_eq!(three.status().membership.state_machine_version, 0);
    let proposals = [1, 0, 1].map(|command| three.propose(command));
    assert_eq!(proposals.map(wait), [Ok(1), Ok(1), Ok(1)]);
    assert_eq!(history(&one), [(0, 0), (1, 1), (0, 1), (1, 1)]);
}

#[test]
fn rejected_command_does_not_fail_the_later_ones() {
    let hosts = Hosts::new();
    let [one, ..] = upgrade_all(&hosts);
    let [before, early, after] = [0, 1, 0].map(|command| one.propose(command));
    assert_too_new(wait(early));
    assert_eq!([before, after].map(wait), [Ok(0), Ok(0)]);
}

#[test]
fn member_that_has_stopped_since_its_announcement_prevents_the_upgrade() {
    let hosts = Hosts::new();
    let [one, two, three] = upgrade_all(&hosts);
    await_voters(&three);
    time::sleep(Duration::from_secs(3));
    stop([three]);
    make_leader(&one);
    let error = wait(two.finish_upgrade());
    assert!(error.as_ref().unwrap_err().to_string().contains("replica 3 does not respond"));
    assert_eq!(obstacles(error), [vec![], vec![3]]);
}

#[test]
fn learner_checks_the_other_learners() {
    let hosts = Hosts::new();
    let [one, ..] = upgrade_all(&hosts);
    let change = MemberChange::new().add_learner(4, hosts.address(4));
    wait(one.change_members(change.add_learner(5, hosts.address(5)))).unwrap();
    let new: Replica<New> = start(&hosts, hosts.idle(4));
    let old: Replica<Old> = start(&hosts, hosts.idle(5));
    assert_eq!(history(&new), history(&old));
    time::sleep(Duration::from_secs(3));
    assert_eq!(obstacles(wait(new.finish_upgrade())), [vec![5], vec![]]);
}

#[test]
fn witness_has_every_version() {
    let hosts = Hosts::new();
    let config = || test_config(|config| config.witnesses = vec![ReplicaId(3)]);
    let witness = hosts.start_witness(hosts.initial(3, 3).config(config()));
    let old: [Replica<Old>; 2] =
        [1, 2].map(|id| start(&hosts, hosts.initial(id, 3).config(config())));
    assert_eq!(wait(old[0].propose(0)), Ok(0));
    stop(old);
    let new: [Replica<New>; 2] =
        [1, 2].map(|id| start(&hosts, hosts.initial(id, 3).config(config())));
    assert_eq!(wait(witness.finish_upgrade()), Ok(1));
    assert_eq!(wait(new[0].propose(1)), Ok(1));
    assert_eq!(witness.status().stopped, None);
}

#[test]
fn older_binary_refuses_to_start_or_to_join() {
    const OUTDATED: FatalCause = FatalCause::OutdatedStateMachine { needed: 1, own: 0 };
    let hosts = Hosts::new();
    let [one, _two, three] = upgrade_all(&hosts);
    assert_eq!(wait(one.finish_upgrade()), Ok(1));
    assert_eq!(wait(three.propose(1)), Ok(1));
    stop([three]);
    assert_eq!(start_failure(&hosts.initial(3, 3).start(Old::default)), &OUTDATED);
    assert_eq!(history(&start::<1>(&hosts, hosts.initial(3, 3))), [(0, 0), (1, 1)]);

    let joined = await_start(start::<0>(&hosts, hosts.joining(4, 1)));
    assert_eq!(start_failure(&joined), &OUTDATED);
}

#[test]
fn member_that_is_rolled_back_during_the_upgrade_stops_before_it_applies_the_command() {
    let hosts = Hosts::new();
    run_old_release(&hosts);
    let replicas: [Replica<New>; 2] = [1, 2].map(|id| start(&hosts, hosts.initial(id, 3)));
    let transport = Filter::editing(hosts.hub().transport(3), |body| {
        if let Body::Pong(ping, _) = body {
            ping.state_machine_version = Some(1);
        }
    });
    let old: Replica<Old> = start(&hosts, hosts.initial(3, 3).cluster(transport));
    make_leader(&replicas[0]);
    assert_eq!(wait(replicas[0].finish_upgrade()), Ok(1));
    assert_eq!(wait(replicas[0].propose(1)), Ok(1));
    let reason = await_stop(&old).to_string();
    assert!(reason.contains("has version 1 of the state machine"), "{reason}");
}

#[test]
fn new_cluster_starts_with_the_lowest_version_of_its_members() {
    let hosts = Hosts::new();
    let newer: [Replica<Release<2>>; 2] = [1, 3].map(|id| start(&hosts, hosts.initial(id, 3)));
    let early = newer[0].propose(1);
    let _new: Replica<New> = start(&hosts, hosts.initial(2, 3));
    assert_eq!(wait(early), Ok(1));
    assert!(matches!(wait(newer[1].propose(2)), Err(ProposeError::TooNew { current: 1, .. })));
}

#[test]
fn command_above_the_declared_version_is_invalid() {
    let hosts = Hosts::new();
    let replica: Replica<New> = start(&hosts, hosts.initial(1, 1));
    let error = wait(replica.propose(2)).unwrap_err();
    assert!(matches!(&error, ProposeError::Invalid(text) if text.contains("`VERSION` is 1")));
}

/// Saves a backup of a sole member, and restores it as the same member.
pub fn back_up_and_restore<M: StateMachine>(hosts: &Hosts, replica: Replica<M>) {
    let mut file = Vec::new();
    time::block_on(take_backup(&replica)).unwrap().write_to(&mut file).unwrap();
    stop([replica]);
    hosts.wipe(1);
    let input = || Cursor::new(file.clone());
    let backup = Backup::verify(input()).unwrap();
    let restoration = backup.restoration(1, hosts.members(1));
    backup.restore_cluster(input(), &hosts.data(1), &restoration, None).unwrap();
}

#[test]
fn backup_keeps_the_version() {
    let hosts = Hosts::new();
    let old: Replica<Old> = start(&hosts, hosts.initial(1, 1));
    assert_eq!(wait(old.propose(0)), Ok(0));
    back_up_and_restore(&hosts, old);
    let new: Replica<New> = start(&hosts, hosts.initial(1, 1));
    assert_too_new(wait(new.propose(1)));
    assert_eq!(wait(new.finish_upgrade()), Ok(1));

    back_up_and_restore(&hosts, new);
    let outdated = FatalCause::OutdatedStateMachine { needed: 1, own: 0 };
    assert_eq!(start_failure(&hosts.initial(1, 1).start(Old::default)), &outdated);
    let newer: Replica<Release<2>> = start(&hosts, hosts.initial(1, 1));
    assert_eq!(wait(newer.propose(1)), Ok(1));
    await_status(&newer, |status| status.membership.state_machine_version == 1);
}

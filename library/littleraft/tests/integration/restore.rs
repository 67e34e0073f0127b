//! Bootstrapping a new cluster from a backup.

use std::io;

use littleraft::internal::{FatalCause, JoinCause};
use littleraft::membership::MemberChange;
use littleraft::raw::{
    Durable, DurableStateMachine, Encoding, LibraryState, LogId, RawStateMachine,
};
use littleraft::{Context, Replica};
use littleraft_admin::offline::internal::Cause;
use littleraft_admin::offline::{Restoration, restore_cluster};
use littleraft_core::join::JoinRejection;
use littleraft_core::message::Body;
use littleraft_test_support::copy_dir;

use crate::common::filter::Filter;
use crate::common::hosts::{Hosts, await_joining, await_rejection, await_voters, with_token};
use crate::common::store::{Mode, Store, total};
use crate::common::{start_failure, stop, wait};

const TOKEN: &str = "ours";
/// The total in the backup, plus the first command.
const RESTORED: u64 = 1_001;

/// Restores one of `count` members, and returns the id of the new cluster.
fn restore(hosts: &Hosts, id: u64, count: u64, backup: &str) -> u64 {
    let restoration = Restoration::new(id, hosts.members(count), backup)
        .cluster_token(TOKEN)
        .first_command(Encoding::MESSAGE_PACK.encode(&1_u64).unwrap());
    let cluster = restore_cluster(hosts.data(id), &restoration).unwrap();
    let mut store = hosts.open_store(id, Mode::PerCommand);
    store.current.total = RESTORED - 1;
    let (position, library) = restoration.machine_at();
    store.commit(position, &library).unwrap();
    cluster
}

/// A release of the store that declares a version, and responds with that of the cluster.
struct Versioned(Store);

impl RawStateMachine for Versioned {
    type Kind = Durable;
    type Command = u64;
    type Response = u32;
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<u64> = Store::COMMAND_ENCODING;
    const VERSION: u32 = 2;

    fn apply(&mut self, add: u64, context: &Context) -> io::Result<u32> {
        self.0.apply(add, context).map(|_| context.version)
    }

    fn snapshot(&self) -> io::Result<Vec<u8>> {
        self.0.snapshot()
    }

    fn restore(&mut self, snapshot: &mut dyn io::Read) -> io::Result<()> {
        self.0.restore(snapshot)
    }
}

impl DurableStateMachine for Versioned {
    fn commit(&mut self, position: LogId, library: &LibraryState) -> io::Result<()> {
        self.0.commit(position, library)
    }

    fn last_persisted(&self) -> Option<(LogId, LibraryState)> {
        self.0.last_persisted()
    }

    fn is_empty(&self) -> io::Result<bool> {
        self.0.is_empty()
    }
}

/// The application's own backup does not record a version.
#[test]
fn restored_state_gets_the_version_of_the_binaries() {
    let hosts = Hosts::new();
    // The third member receives a snapshot instead.
    for id in 1..=2 {
        restore(&hosts, id, 3, "backup");
    }
    let replicas = [1, 2, 3].map(|id| {
        let open = |dir: &_| Store::open(dir, Mode::Buffered).map(Versioned);
        hosts.track(with_token(hosts.initial(id, 3), TOKEN).start_durable(open).unwrap())
    });
    assert_eq!(replicas.map(|replica| wait(replica.propose(1))), [Ok(2), Ok(2), Ok(2)]);
}

/// Starts one of three initial members.
fn start(hosts: &Hosts, id: u64) -> Replica<Store> {
    hosts.start_store(with_token(hosts.initial(id, 3), TOKEN))
}

#[test]
fn restored_state_reaches_initial_and_new_members() {
    let hosts = Hosts::tcp();
    let clusters = [1, 2, 3].map(|id| restore(&hosts, id, 3, "backup"));
    assert_eq!(clusters, [clusters[0]; 3]);

    let [first, second] = [1, 2].map(|id| start(&hosts, id));
    await_joining(&first, &JoinCause::IncompleteRestore(vec![3.into()]));
    let replicas = [first, second, start(&hosts, 3)];
    assert_eq!(wait(replicas[0].propose(1)), Ok(RESTORED + 1));
    assert_eq!(replicas.each_ref().map(total), [RESTORED + 1; 3]);
    assert_eq!(replicas[2].status().cluster_id, Some(clusters[0]));

    // The log starts after the restored state, so a new member must receive a snapshot.
    let fourth = hosts.start_store(with_token(hosts.idle(4), TOKEN));
    wait(replicas[0].change_members(MemberChange::new().add(4, hosts.address(4)))).unwrap();
    assert_eq!(total(&fourth), RESTORED + 1);

    stop(replicas.into_iter().chain([fourth]));
    let replicas = [1, 2, 3].map(|id| start(&hosts, id));
    assert_eq!(wait(replicas[1].propose(1)), Ok(RESTORED + 2));
}

/// The hosts still have the member files of the lost cluster.
#[test]
fn restored_founder_sends_the_backup_to_empty_members() {
    let hosts = Hosts::new();
    stop(hosts.start_three_stores(|builder| with_token(builder, TOKEN)));
    for host in 1..=3 {
        hosts.delete_data(host);
    }
    let [second, third] = [2, 3].map(|id| start(&hosts, id));
    let former = JoinCause::FormerMembers(vec![1.into()], hosts.member_file(2));
    await_joining(&second, &former);

    let cluster = restore(&hosts, 1, 3, "backup");
    let replicas = [start(&hosts, 1), second, third];
    assert_eq!(replicas.each_ref().map(total), [RESTORED; 3]);
    assert_eq!(replicas.map(|replica| replica.status().cluster_id), [Some(cluster); 3]);
}

/// The backup's own membership lists no data directories, so a member with only that membership
/// could neither be elected nor address the others.
#[test]
fn snapshot_of_a_backup_lists_the_directories_of_the_members() {
    let hosts = Hosts::new();
    restore(&hosts, 1, 3, "backup");
    let link = Filter::new(hosts.hub().transport(1), |body| match body {
        Body::InstallSnapshot(chunk) => {
            chunk.base.membership.members.iter().all(|member| member.directory_id.is_some())
        }
        _ => true,
    });
    let founder = hosts.start_store(with_token(hosts.initial(1, 3).cluster(link), TOKEN));
    let replicas = [founder, start(&hosts, 2), start(&hosts, 3)];
    assert_eq!(replicas.each_ref().map(total), [RESTORED; 3]);
}

#[test]
fn members_restored_from_different_states_reject_each_other() {
    let hosts = Hosts::new();
    let backups = [(1, "backup"), (2, "backup"), (3, "another backup")];
    let clusters = backups.map(|(id, backup)| restore(&hosts, id, 3, backup));
    assert_ne!(clusters[0], clusters[2]);
    let [first, second, third] = [1, 2, 3].map(|id| start(&hosts, id));
    let by = 3.into();
    let reason = JoinRejection::OtherSettings;
    await_joining(&first, &JoinCause::Rejected { by, reason });
    assert!(!second.started().is_ready() && !third.started().is_ready());

    stop([third]);
    hosts.wipe(3);
    restore(&hosts, 3, 3, "backup");
    assert_eq!(total(&start(&hosts, 3)), RESTORED);
}

#[test]
fn empty_founder_does_not_discard_the_backups_of_the_others() {
    let hosts = Hosts::new();
    for id in [2, 3] {
        restore(&hosts, id, 3, "backup");
    }
    let [first, _second, _third] = [1, 2, 3].map(|id| start(&hosts, id));
    await_rejection(&first, &JoinRejection::OtherSettings);
}

#[test]
fn wiped_founder_rejoins_a_restored_cluster() {
    let hosts = Hosts::new();
    restore(&hosts, 1, 3, "backup");
    let [first, second, third] = [1, 2, 3].map(|id| start(&hosts, id));
    assert_eq!([&second, &third].map(total), [RESTORED; 2]);
    stop([first]);
    hosts.wipe(1);
    let first = start(&hosts, 1);
    await_voters(&first);
    assert_eq!(total(&first), RESTORED);
}

#[test]
fn restored_state_does_not_start_with_the_log_of_another_cluster() {
    let hosts = Hosts::new();
    let first = hosts.start_store(hosts.initial(1, 1));
    assert_eq!(wait(first.propose(1)), Ok(1));
    stop([first]);
    restore(&hosts, 2, 2, "backup");
    copy_dir(&hosts.state(2), &hosts.state(1));
    let started = hosts.try_start_store(hosts.initial(1, 1), Mode::PerCommand);
    assert!(matches!(start_failure(&started), FatalCause::ForeignState), "{started:?}");
}

#[test]
fn index_in_a_restored_backup_is_rejected() {
    let hosts = Hosts::new();
    restore(&hosts, 1, 1, "backup");
    let mut store = hosts.open_store(1, Mode::PerCommand);
    store.current.applied = 50;
    store.write().unwrap();
    let error = hosts.try_start_store(hosts.initial(1, 1), Mode::PerCommand).unwrap_err();
    assert!(error.to_string().contains("reset it to zero"), "{error}");
}

#[test]
fn restore_rejects_existing_directory_and_non_member() {
    let hosts = Hosts::new();
    let restore =
        |id| restore_cluster(hosts.data(id), &Restoration::new(id, hosts.members(3), "backup"));
    restore(1).unwrap();
    let error = restore(1).unwrap_err();
    assert!(matches!(error.offline_cause(), Cause::Exists { .. }), "{error}");
    let error = restore(4).unwrap_err();
    assert!(matches!(error.offline_cause(), Cause::NotAMember { .. }), "{error}");
    assert!(!hosts.data(4).exists());
}

//! `restore` and `recover`, and the steps that follow them.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use clap::Parser;
use littleraft::Builder;
use littleraft_admin::cli::Command;
use littleraft_test_support::until;

use crate::fixture::http::runtime;
use crate::fixture::machines::{App, Counter, Store};
use crate::fixture::{Hosts, Node, address, assert_contains, in_child_process, settle};

const TOTAL: u64 = 42;

/// Returns the command that restores `file` as one of `count` members.
pub fn restore(id: u64, count: u64) -> String {
    let members: Vec<_> = (1..=count).map(|id| format!("{id}={}", address(id))).collect();
    let members = members.join(",");
    format!("restore file --data-dir {id}/data --id {id} --members {members}")
}

/// Saves a backup of a cluster in `file`, and loses all its volumes. Returns the cluster's id.
fn back_up_and_lose<M: App, const COUNT: usize>(hosts: &Hosts) -> u64 {
    let nodes = hosts.cluster::<M, COUNT>();
    nodes[0].add(TOTAL);
    hosts.run_at(&nodes[COUNT - 1], "backup file").text();
    nodes[0].add(1_000);
    let cluster = nodes[0].status().cluster_id.unwrap();
    drop(nodes);
    (1..=COUNT as u64).for_each(|id| hosts.wipe(id));
    cluster
}

#[test]
fn replica_does_not_start_empty_next_to_a_misplaced_restore() {
    for wrong in ["1", "1/data/data"] {
        let hosts = Hosts::new();
        back_up_and_lose::<Counter, 1>(&hosts);
        hosts.run(&restore(1, 1).replace("1/data", wrong)).text();
        for _ in 0..2 {
            let error = hosts.initial(1, 1).start(Counter::default).unwrap_err().to_string();
            assert_contains(&error, "has a restored backup");
        }
        let node = Node::<Counter>::start(hosts.initial(1, 1).data_dir(hosts.path(wrong)));
        assert_eq!(node.total(), TOTAL);
    }
}

/// Returns all paths in `dir`, with the contents of the files.
fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(contents(&path));
        }
        found.insert(path.clone(), fs::read(path).unwrap_or_default());
    }
    found
}

fn full_list<M: App>(hosts: &Hosts, id: u64) -> Builder<M> {
    hosts.initial(id, 3)
}

fn join<M: App>(hosts: &Hosts, id: u64) -> Builder<M> {
    hosts.builder(id).join((1..=3).map(address))
}

/// Grows a cluster from its sole member 1, which then loses its volume and must rejoin.
fn grow_and_lose_first<M: App>(hosts: &Hosts, old: u64, settings: fn(&Hosts, u64) -> Builder<M>) {
    let first = Node::start(settings(hosts, 1));
    assert_eq!(first.total(), TOTAL);
    let cluster = first.status().cluster_id.unwrap();
    assert_ne!(cluster, old);
    let [second, third] = [2, 3].map(|id| {
        let add = format!("member add {id}={}", address(id));
        hosts.run_at(&first, &add).text();
        Node::start(settings(hosts, id))
    });
    settle([&first, &second, &third]);
    third.add(1);
    assert_eq!(second.total(), TOTAL + 1);

    drop(first);
    hosts.wipe(1);
    // A replica would found a second cluster while it cannot reach the first one.
    for other in [2, 3] {
        hosts.hub.cut(1, other);
        hosts.hub.cut(other, 1);
    }
    let first = Node::start(settings(hosts, 1));
    let status =
        first.await_status(|status| status.joining.is_some() || status.cluster_id.is_some());
    assert_eq!(status.cluster_id, None);
    hosts.hub.heal();
    settle([&first, &second, &third]);
    assert_eq!(first.status().cluster_id, Some(cluster));
    assert_eq!(first.total(), TOTAL + 1);
}

fn restore_one_member<M: App>(settings: fn(&Hosts, u64) -> Builder<M>) {
    let hosts = Hosts::new();
    let old = back_up_and_lose::<M, 3>(&hosts);
    let text = hosts.run(&restore(1, 1)).text();
    assert_contains(&text, "as replica 1 of cluster");
    assert_contains(&text, "`join` or the full member list");
    grow_and_lose_first(&hosts, old, settings);
}

fn recover_one_member<M: App>(settings: fn(&Hosts, u64) -> Builder<M>) {
    let hosts = Hosts::new();
    let nodes = hosts.cluster::<M, 3>();
    nodes[0].add(TOTAL);
    let old = nodes[0].status().cluster_id.unwrap();
    drop(nodes);
    (2..=3).for_each(|id| hosts.wipe(id));
    let outcome = hosts.run("recover --data-dir 1/data --accept-data-loss");
    assert_contains(&outcome.text(), "replica 1 is the only member of cluster");
    assert_contains(&outcome.text(), "`join` or the full member list");
    grow_and_lose_first(&hosts, old, settings);
}

#[test]
fn restored_member_grows_and_rejoins_with_the_full_list() {
    restore_one_member::<Counter>(full_list);
}

#[test]
fn restored_member_grows_and_rejoins_with_join() {
    restore_one_member::<Counter>(join);
}

#[test]
fn restored_durable_member_grows_and_rejoins() {
    restore_one_member::<Store>(full_list);
}

#[test]
fn recovered_member_grows_and_rejoins_with_the_full_list() {
    recover_one_member::<Counter>(full_list);
}

#[test]
fn recovered_member_grows_and_rejoins_with_join() {
    recover_one_member::<Counter>(join);
}

#[test]
fn recovered_durable_member_grows_and_rejoins() {
    recover_one_member::<Store>(full_list);
}

#[test]
fn every_member_is_restored() {
    let hosts = Hosts::new();
    let old = back_up_and_lose::<Counter, 1>(&hosts);
    let restored = [1, 2, 3].map(|id| hosts.run(&(restore(id, 3) + " --json")).json());
    let nodes = hosts.cluster::<Counter, 3>();
    for (node, restored) in nodes.iter().zip(restored) {
        let status = node.status();
        assert_eq!(node.total(), TOTAL);
        assert_ne!(status.cluster_id, Some(old));
        assert_eq!(restored["cluster"], format!("{:x}", status.cluster_id.unwrap()));
        assert_eq!(restored["id"], status.id.0);
    }
}

#[test]
fn sole_members_of_one_backup_get_different_clusters() {
    let hosts = Hosts::new();
    back_up_and_lose::<Counter, 1>(&hosts);
    let first = hosts.run(&(restore(1, 1) + " --json")).json();
    hosts.wipe(1);
    let second = hosts.run(&(restore(1, 1) + " --json")).json();
    assert_ne!(first["cluster"], second["cluster"]);
    let [node] = hosts.cluster::<Counter, 1>();
    assert_eq!(second["cluster"], format!("{:x}", node.status().cluster_id.unwrap()));
}

#[test]
fn cluster_token_is_inherited_unless_it_is_given() {
    let mut hosts = Hosts::new();
    back_up_and_lose::<Counter, 1>(&hosts);
    for flags in ["", " --cluster-token new"] {
        hosts.run(&(restore(1, 1) + flags)).text();
        let first = Node::<Counter>::start(hosts.initial(1, 1));
        // A cluster admits a replica that it has not added only if their tokens are equal.
        let second = Node::<Counter>::start(hosts.joining(2, 1));
        assert_eq!(second.total(), TOTAL);
        drop((first, second));
        (1..=2).for_each(|id| hosts.wipe(id));
        hosts.config.token = "new".into();
    }
}

#[derive(Parser)]
enum Arguments {
    #[command(flatten)]
    Admin(Command),
}

/// Runs a command in this process, as the binary of an application does.
fn run_durable<const HAS_STAGER: bool>(hosts: &Hosts, line: &str) {
    std::env::set_current_dir(hosts.path("")).unwrap();
    let Arguments::Admin(command) = Parser::parse_from(["app"].into_iter().chain(line.split(' ')));
    let run = command.run_durable(Store::<HAS_STAGER>::open);
    runtime().block_on(run).unwrap();
    std::env::set_current_dir(std::env::temp_dir()).unwrap();
}

#[test]
fn stager_needs_the_binary_of_the_application() {
    let name = "restore::stager_needs_the_binary_of_the_application";
    in_child_process(name, || {
        let hosts = Hosts::new();
        back_up_and_lose::<Store<true>, 1>(&hosts);
        hosts.run(&restore(1, 1)).assert_fails("has a stager");
        assert!(!hosts.path("1/data").exists());

        run_durable::<true>(&hosts, &restore(1, 1));
        let [first] = hosts.cluster::<Store<true>, 1>();
        let second = Node::<Store<true>>::start(hosts.joining(2, 1));
        settle([&first, &second]);
        assert_eq!([first.total(), second.total()], [TOTAL; 2]);

        drop((first, second));
        run_durable::<true>(&hosts, "recover --data-dir 1/data --accept-data-loss");
        let [first] = hosts.cluster::<Store<true>, 1>();
        assert_eq!(first.total(), TOTAL);
    });
}

#[test]
fn application_restores_without_a_stager() {
    in_child_process("restore::application_restores_without_a_stager", || {
        let hosts = Hosts::new();
        back_up_and_lose::<Store, 1>(&hosts);
        run_durable::<false>(&hosts, &restore(1, 1));
        assert_eq!(Node::<Store>::start(hosts.initial(1, 1)).total(), TOTAL);
    });
}

#[test]
fn unusable_backup_creates_no_directory() {
    let hosts = Hosts::new();
    back_up_and_lose::<Counter, 1>(&hosts);
    let outsider = "restore file --data-dir 1/data --id 2 --members 1=127.0.0.1:1";
    hosts.run(outsider).assert_fails("not listed in --members");
    for members in ["1=a:1,1=b:1", "1=a:1,2=a:1"] {
        let line = format!("restore file --data-dir 1/data --id 1 --members {members}");
        hosts.run(&line).assert_fails("twice");
    }
    let bytes = fs::read(hosts.path("file")).unwrap();
    for offset in [0, 40, bytes.len() - 5, bytes.len() - 1] {
        let mut corrupt = bytes.clone();
        corrupt[offset] ^= 1;
        for unusable in [&bytes[..offset], &corrupt] {
            fs::write(hosts.path("file"), unusable).unwrap();
            hosts.run(&restore(1, 1)).assert_fails("nothing was changed");
            assert!(!hosts.path("1").exists());
        }
    }
}

#[test]
fn directory_with_data_is_rejected_unchanged() {
    let hosts = Hosts::new();
    back_up_and_lose::<Counter, 1>(&hosts);
    drop(hosts.cluster::<Counter, 1>());
    fs::create_dir_all(hosts.path("2/data")).unwrap();
    fs::write(hosts.path("2/data/notes"), "unrelated").unwrap();
    let before = contents(&hosts.path(""));
    for id in [1, 2] {
        hosts.run(&restore(id, 2)).assert_fails("is not empty");
    }
    assert!(contents(&hosts.path("")) == before);

    fs::remove_file(hosts.path("2/data/notes")).unwrap();
    assert_contains(&hosts.run(&restore(2, 2)).text(), "on each other member");
}

#[test]
fn interrupted_restore_prevents_the_start_until_it_is_repeated() {
    let hosts = Hosts::new();
    back_up_and_lose::<Counter, 1>(&hosts);
    let assert_refuses_to_start = || {
        let error = hosts.initial(1, 1).start(Counter::default).unwrap_err();
        assert_contains(&error.to_string(), "repeat it");
    };
    fs::create_dir_all(hosts.path("1/data/restoring/partial")).unwrap();
    assert_refuses_to_start();
    hosts.run(&restore(1, 1)).text();

    // This time, the restore has been committed, but its files have not been moved.
    fs::rename(hosts.path("1/data"), hosts.path("complete")).unwrap();
    fs::create_dir_all(hosts.path("1/data/restoring")).unwrap();
    fs::rename(hosts.path("complete"), hosts.path("1/data/restoring/complete")).unwrap();
    assert_refuses_to_start();
    hosts.run(&restore(1, 1)).assert_fails("has now been completed");
    assert_ne!(Node::<Counter>::start(hosts.initial(1, 1)).total(), 0);
}

#[test]
fn recover_changes_nothing_without_consent() {
    let hosts = Hosts::new();
    let nodes = hosts.cluster::<Counter, 2>();
    let old = format!("{:x}", nodes[0].status().cluster_id.unwrap());
    let accept = "recover --data-dir 1/data --accept-data-loss --json";
    hosts.run(accept).assert_fails("in use");
    drop(nodes);
    let before = contents(&hosts.path(""));
    let text = hosts.run("recover --data-dir 1/data").text();
    assert_contains(&text, "Nothing was changed yet");
    let described = hosts.run("recover --data-dir 1/data --json").json();
    assert_eq!(described["cluster"], old);
    assert_eq!(described["is_recovered"], false);
    assert!(contents(&hosts.path("")) == before);

    let recovered = hosts.run(accept).json();
    assert_ne!(recovered["cluster"], old);
    assert_eq!(recovered["is_recovered"], true);
}

/// Asserts that both forms of `recover` fail for replica 1, and change nothing.
#[track_caller]
fn assert_not_recovered(hosts: &Hosts, reason: &str) {
    let before = contents(&hosts.path(""));
    for flag in [" --accept-data-loss", ""] {
        hosts.run(&format!("recover --data-dir 1/data{flag}")).assert_fails(reason);
    }
    assert!(contents(&hosts.path("")) == before);
}

/// Stops a cluster after replica 1 has compacted its log. Returns that replica's snapshot files.
fn compact_and_stop<M: App>(hosts: &mut Hosts) -> Vec<PathBuf> {
    hosts.config.retained_entries = Some(0);
    hosts.config.snapshot_entries = Some(5);
    let [first, _second] = hosts.cluster::<M, 2>();
    until("the log is compacted", || {
        first.add(1);
        first.status().first_index > 1
    });
    // A synced write makes the compaction durable.
    first.add(1);
    drop(first);
    contents(&hosts.path("1/data/snapshots")).into_keys().collect()
}

#[test]
fn survivor_without_a_usable_snapshot_is_rejected_unchanged() {
    let mut hosts = Hosts::new();
    let snapshots = compact_and_stop::<Counter>(&mut hosts);
    for path in &snapshots {
        let mut bytes = fs::read(path).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        fs::write(path, bytes).unwrap();
    }
    assert_not_recovered(&hosts, "no intact snapshot");
    snapshots.iter().for_each(|path| fs::remove_file(path).unwrap());
    assert_not_recovered(&hosts, "no intact snapshot");
}

#[test]
fn durable_survivor_needs_its_state_or_a_snapshot() {
    let mut hosts = Hosts::new();
    let snapshots = compact_and_stop::<Store>(&mut hosts);
    snapshots.iter().for_each(|path| fs::remove_file(path).unwrap());
    fs::rename(hosts.path("1/data/state"), hosts.path("state")).unwrap();
    assert_not_recovered(&hosts, "no intact snapshot");

    let outcome = hosts.run("recover --data-dir 1/data --state-dir state --accept-data-loss");
    assert_contains(&outcome.text(), "is the only member");
    assert_contains(&outcome.stderr(), "is not checked");
    let first = Node::<Store>::start(hosts.initial(1, 2).state_dir(hosts.path("state")));
    assert_ne!(first.total(), 0);
}

#[test]
fn survivor_that_refuses_to_start_is_rejected_unchanged() {
    let hosts = Hosts::new();
    drop(hosts.cluster::<Counter, 2>());
    fs::write(hosts.path("1/data/diverged"), "7").unwrap();
    let error = hosts.initial(1, 2).start(Counter::default).unwrap_err();
    assert_not_recovered(&hosts, error.to_string().split(';').next().unwrap());
}

#[test]
fn paused_survivor_is_rejected_unchanged() {
    let hosts = Hosts::new();
    drop(hosts.cluster::<Counter, 2>());
    fs::write(hosts.path("1/data/refuted"), "").unwrap();
    assert_not_recovered(&hosts, "choose another survivor");
}

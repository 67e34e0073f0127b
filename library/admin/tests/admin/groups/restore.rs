//! Backups and restores of all groups, and of one group on running hosts.

use std::thread;

use littleraft::membership::{MemberChange, Witness};
use littleraft::{Builder, Replica};
use littleraft_admin::offline::inspect_cluster;
use littleraft_groups::{Error, Groups, Options};
use littleraft_test_support::fixtures::{release_text, unpack_files};
use littleraft_test_support::{free_address, until, until_some};

use super::{Host, create, start_hosts};
use crate::fixture::machines::{App, Counter};
use crate::fixture::{Hosts, admin, assert_contains, wait};

/// Returns the flags that restore groups on the host `id`.
fn flags(id: u64, addresses: &[String]) -> String {
    let members: Vec<_> = (1..).zip(addresses).map(|(id, at)| format!("{id}={at}")).collect();
    format!("--host-dir {id} --id {id} --members {}", members.join(","))
}

fn total(host: &Host, group: u64) -> Option<u64> {
    host.route(group)?.read(Counter::total).wait().ok()
}

#[test]
fn host_does_not_start_empty_inside_a_restored_directory() {
    let hosts = Hosts::new();
    let [host] = start_hosts(&hosts, 0..1);
    host.run_until_success(&hosts, "backup all");
    let address = host.address.clone();
    drop(host);
    hosts.wipe(1);
    hosts.run(&format!("restore all {}", flags(1, std::slice::from_ref(&address)))).text();
    let options = Options::new(1, address, hosts.path("1/raft"));
    let started = Groups::start(options, |_, builder| builder.start(Counter::default));
    assert_contains(&started.unwrap_err().to_string(), "its groups were restored into");
}

#[test]
fn all_groups_return_to_their_hosts() {
    let hosts = Hosts::new();
    let members = start_hosts::<3>(&hosts, 9..10);
    create(&members[..2], 0..1);
    create(&members[1..], 1..2);
    for group in [0, 1] {
        wait(members[1].get(group).unwrap().propose(10 + group));
    }
    wait(members[0].delete(9));
    until("the deletion is complete", || members.iter().all(|host| host.get(9).is_err()));
    assert_eq!(
        members[1].run(&hosts, "backup all").text(),
        "saved 2 groups of the hosts {1, 2, 3} in all\n"
    );
    members[1].run(&hosts, "backup all").assert_fails("already exists");
    let addresses = members.each_ref().map(|host| host.address.clone());
    hosts.run(&format!("restore all {}", flags(1, &addresses))).assert_fails("already has groups");
    drop(members);

    let members = [1, 2, 3].map(|id| {
        hosts.wipe(id);
        hosts.run(&format!("restore all {}", flags(id, &addresses))).text();
        Host::start_at(&hosts, id, addresses[id as usize - 1].clone())
    });
    for (host, group) in [(0, 0), (1, 0), (1, 1), (2, 1)] {
        assert_eq!(until_some("a read", || total(&members[host], group)), 10 + group);
    }
    assert_eq!(members.each_ref().map(|host| host.list().unwrap()), [vec![0], vec![0, 1], vec![1]]);
}

#[test]
fn restore_of_all_hosts_keeps_learners_witnesses_and_deleted_ids() {
    let hosts = Hosts::new();
    let members = start_hosts::<2>(&hosts, 0..0);
    let addresses = [&members[0].address, &members[1].address, &free_address().to_string()];
    let addresses = addresses.map(String::clone);
    let start_witness = || {
        let options = Options::new(3, &addresses[2], hosts.path("3"));
        let config = hosts.config.clone();
        let start =
            move |_, builder: Builder<Witness>| builder.config(config.clone()).start_witness();
        let groups = Groups::start(options, start).unwrap();
        admin().serve_groups(&groups, "127.0.0.1:0").unwrap();
        groups
    };
    let witness = start_witness();
    // The learner has the lowest id.
    create(&members[1..], 0..2);
    let change = MemberChange::new().add_learner(1, &addresses[0]).add_witness(3, &addresses[2]);
    let replica = members[1].get(0).unwrap();
    wait(replica.change_members(change));
    wait(replica.propose(5));
    wait(members[1].delete(1));
    until("the learner has joined", || total(&members[0], 0) == Some(5));
    members[1].run_until_success(&hosts, "status");
    members[1].run(&hosts, "backup all").text();
    let roles = |replica: &Replica<Counter>| {
        let members = replica.status().membership.members.clone();
        members.iter().map(|own| (own.id, own.role, own.is_witness)).collect::<Vec<_>>()
    };
    let before = roles(&replica);
    drop(members);
    wait(witness.stop());

    for id in 1..=3 {
        hosts.wipe(id);
        hosts.run(&format!("restore all {}", flags(id, &addresses))).text();
    }
    let witness = start_witness();
    let members = [1, 2].map(|id| Host::start_at(&hosts, id, addresses[id as usize - 1].clone()));
    for host in &members {
        assert_eq!(until_some("a read", || total(host, 0)), 5);
        assert_eq!(roles(&host.get(0).unwrap()), before);
        assert!(matches!(host.create(1, [(host.id, &host.address)]), Err(Error::Deleted(1))));
    }
    members[1].run_until_success(&hosts, "status");
    members[1].run(&hosts, "backup again").text();
    let details = |name: &str| std::fs::read(hosts.path(name).join("details.json")).unwrap();
    assert_eq!(details("again"), details("all"));
    wait(witness.stop());
}

#[test]
fn backup_follows_groups_that_are_moved_or_deleted_meanwhile() {
    let hosts = Hosts::new();
    let members = start_hosts::<3>(&hosts, 0..0);
    create(&members[..2], 0..1);
    create(&members[..1], 1..3);
    // The backup waits for the first group.
    wait(members[1].get(0).unwrap().stop());
    until("no leader", || members[0].get(0).unwrap().status().leader.is_none());
    let endpoints = members.each_ref().map(|host| host.endpoint.as_str()).join(",");
    thread::scope(|scope| {
        let backup = scope.spawn(|| hosts.run(&format!("backup all --endpoints {endpoints}")));
        until("the survey", || hosts.path("all").exists());
        let change = MemberChange::new().replace(1, 3, &members[2].address);
        let _moving = members[0].get(1).unwrap().change_members(change);
        wait(members[0].delete(2));
        until("the move", || members[0].get(1).is_err() && members[2].route(1).is_some());
        members[1].open(0).unwrap();
        assert_eq!(backup.join().unwrap().text(), "saved 2 groups of the hosts {1, 2, 3} in all\n");
    });
}

#[test]
fn one_group_is_restored_while_the_hosts_run() {
    let hosts = Hosts::new();
    let members = start_hosts::<3>(&hosts, 0..3);
    let addresses = members.each_ref().map(|host| host.address.clone());
    let [first, second, third] = members;
    let add_to_all =
        |amount| (0..3).for_each(|group| wait(first.get(group).unwrap().propose(amount)));
    add_to_all(1);
    first.run(&hosts, "backup all").text();
    add_to_all(100);
    wait(first.delete(2));
    let untouched = second.get(0).unwrap();
    drop(third);

    let restore =
        |id, group| hosts.run(&format!("restore all --group {group} {}", flags(id, &addresses)));
    restore(2, 1).assert_fails("on host 1");
    for group in [1, 2] {
        restore(1, group).text();
        assert_ne!(total(&first, group), Some(101), "the old group should have stopped");
    }
    until("the old data is kept", || hosts.path("2/kept/1/1/data/identity").exists());
    let third = Host::start_at(&hosts, 3, addresses[2].clone());
    for host in [&first, &second, &third] {
        until("both groups are restored", || {
            [1, 2].map(|group| total(host, group)) == [Some(1); 2]
        });
    }
    assert_eq!(wait(untouched.read(Counter::total)), 101);
}

#[test]
fn restore_keeps_old_data_whose_identity_is_unreadable() {
    let hosts = Hosts::new();
    let members = start_hosts::<3>(&hosts, 0..1);
    wait(members[1].get(0).unwrap().propose(1));
    members[0].run(&hosts, "backup all").text();
    std::fs::write(hosts.path("2/groups/0/data/identity"), "corrupt").unwrap();
    let addresses = members.each_ref().map(|host| host.address.clone());
    hosts.run(&format!("restore all --group 0 {}", flags(1, &addresses))).text();
    until("the old data is kept", || hosts.path("2/kept/0/1/data/manifest").exists());
}

#[test]
fn restore_ends_a_group_that_has_moved_since_the_backup() {
    let hosts = Hosts::new();
    let members = start_hosts::<3>(&hosts, 0..0);
    create(&members[..1], 7..8);
    wait(members[0].get(7).unwrap().propose(1));
    members[0].run(&hosts, "backup all").text();
    for (from, to) in members.iter().zip(&members[1..]) {
        let change = MemberChange::new().replace(from.id, to.id, &to.address);
        let _moving = from.get(7).unwrap().change_members(change);
        until("the group has moved", || from.get(7).is_err() && to.route(7).is_some());
    }
    wait(members[2].get(7).unwrap().propose(100));
    let addresses = members.each_ref().map(|host| host.address.clone());
    hosts.run(&format!("restore all --group 7 {}", flags(1, &addresses))).text();
    assert_eq!(until_some("a read", || total(&members[0], 7)), 1);
    assert!(members[2].list().unwrap().is_empty() && hosts.path("3/kept/7").exists());
}

#[test]
fn offline_commands_read_a_group_only_with_the_journal_of_its_crashed_host() {
    let hosts = Hosts::new();
    unpack_files(&release_text("0.4.0", "journal"), &hosts.path("1"));
    assert_eq!(inspect_cluster(hosts.path("1/groups/0/data")).unwrap().last.index, 3);

    std::fs::rename(hosts.path("1/groups/1/data"), hosts.path("moved")).unwrap();
    let error = inspect_cluster(hosts.path("moved")).unwrap_err().to_string();
    assert!(error.contains("incomplete without the journal of its host"), "{error}");
}

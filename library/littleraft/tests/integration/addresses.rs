//! Members that move, and how the others find them.

use littleraft::membership::MemberChange;
use littleraft::transport::{MemoryCluster, TcpCluster};
use littleraft::{Builder, Replica};

use crate::common::hosts::{
    FIRST, Hosts, await_healthy, await_status, await_voters, commands, make_leader, propose, remove,
};
use crate::common::{Journal, stop, wait};

/// Text that ends like an address, or that was meant as one.
const NOT_ADDRESSES: [&str; 8] = [
    "127.0.0.1:7001;127.0.0.1:7002",
    "127.0.0.1:7001,3=127.0.0.1:7002",
    "2=127.0.0.1:7002",
    "\u{feff}127.0.0.1:7002",
    "\t127.0.0.1:7002",
    "127.0.0.1:7002\r",
    "127.0.1:7002",
    "127.0.0.1",
];

/// Returns a builder for one of `count` initial members, with its data but the address of `host`.
fn moved(hosts: &Hosts, id: u64, count: u64, host: u64) -> Builder<Journal> {
    hosts.initial(id, count).address(hosts.address(host))
}

fn recorded_address(by: &Replica<Journal>, id: u64) -> String {
    let membership = by.status().membership;
    membership.member(id).unwrap().address.clone()
}

#[test]
fn majority_restarts_at_new_addresses() {
    Hosts::on_each_transport(|hosts| {
        let [first, second, third] = hosts.start_three();
        stop([second, third]);
        let moved = [(2, 4), (3, 5)].map(|(id, host)| hosts.start(moved(hosts, id, 3, host)));
        moved.iter().for_each(|replica| propose(replica, "moved"));
        // Only an operator changes the recorded address.
        hosts.await_report(2, "which is not its address");
        assert_eq!(recorded_address(&first, 2), hosts.address(2));
    });
}

/// The leader joined the cluster while the member was down, and the member has since moved, so
/// neither replica has the other's current address.
#[test]
fn moved_member_finds_leader_that_joined_later() {
    Hosts::on_each_transport(|hosts| {
        let [_first, _second, third] = hosts.start_three();
        stop([third]);
        make_leader(&hosts.start(hosts.joining(4, 1)));
        propose(&hosts.start(moved(hosts, 3, 3, 5)), "moved");
    });
}

/// There is no third replica from which they could learn the new addresses. Both addresses must be
/// updated in a single change, because each is still recorded for the other replica.
#[test]
fn two_replicas_swap_addresses() {
    Hosts::on_each_transport(|hosts| {
        let replicas = [1, 2].map(|id| hosts.start(hosts.initial(id, 2)));
        propose(&replicas[0], FIRST);
        stop(replicas);
        let [first, _second] = [1, 2].map(|id| hosts.start(moved(hosts, id, 2, 3 - id)));
        propose(&first, "swapped");
        let change =
            MemberChange::new().set_address(1, hosts.address(2)).set_address(2, hosts.address(1));
        wait(first.change_members(change)).unwrap();
    });
}

#[test]
fn moved_member_frees_its_old_address() {
    Hosts::on_each_transport(|hosts| {
        let [first, _second, third] = hosts.start_three();
        stop([third]);
        let change = MemberChange::new().set_address(3, hosts.address(5));
        wait(first.change_members(change)).unwrap();
        let third = hosts.start(moved(hosts, 3, 3, 5));
        assert_eq!(commands(&third), [FIRST]);

        let fourth = hosts.start(hosts.joining(4, 1).address(hosts.address(3)));
        await_healthy(&fourth);
        assert_eq!(recorded_address(&fourth, 4), hosts.address(3));
        propose(&third, "still a member");
    });
}

/// The only other voter that is running was added while the member was down.
#[test]
fn member_that_missed_a_change_votes_for_an_unknown_candidate() {
    Hosts::on_each_transport(|hosts| {
        let [first, second, third] = hosts.start_three();
        stop([third]);
        let fourth = hosts.start(hosts.joining(4, 1));
        await_voters(&fourth);
        remove(&fourth, 2);
        propose(&fourth, "without the second");
        stop([second, first]);
        let _third = hosts.start(hosts.initial(3, 3));
        propose(&fourth, "with the third");
    });
}

/// A cluster is rebuilt with member 3 on a new host, while the old member 3 is still running.
#[test]
fn leftover_process_does_not_take_the_address_of_a_member() {
    let hosts = Hosts::new();
    let [first, second, leftover] = hosts.start_three();
    stop([first, second]);
    for host in [1, 2] {
        hosts.wipe(host);
    }
    let [first, second] = [1, 2].map(|id| hosts.start(hosts.initial(id, 2)));
    let start_third = || hosts.start(hosts.builder_on(4, 3).join([hosts.address(1)]));
    let third = start_third();
    await_voters(&third);

    // The leftover process is now the only one that contacts the members with this id.
    stop([third]);
    await_status(&first, |status| !status.others_form_majority);
    for host in [1, 2] {
        hosts.await_report(host, "cannot use replica 3 at host-3: it belongs to cluster");
    }
    let third = start_third();
    stop([second]);
    propose(&third, "without the second");
    assert_eq!(recorded_address(&first, 3), hosts.address(4));
    let stale = wait(leftover.read_stale(|journal| journal.commands.clone()));
    assert_eq!(stale.unwrap().value, [FIRST]);
}

/// The member's own settings still name its old address.
#[test]
fn initial_member_moves_to_new_address() {
    let hosts = Hosts::tcp();
    let [first, _second, third] = hosts.start_three();
    stop([third]);
    wait(first.change_members(MemberChange::new().set_address(3, hosts.address(4)))).unwrap();
    let third = hosts.start(hosts.initial(3, 3).listen(hosts.address(4)));
    assert_eq!(commands(&third), [FIRST]);
}

#[track_caller]
fn assert_invalid(result: Result<impl Sized, impl ToString>, address: &str) {
    let error = result.err().expect(address).to_string();
    assert!(error.contains(&format!("{address:?}")) && error.contains("host:port"), "{error}");
}

#[test]
fn initial_member_needs_a_host_and_a_port() {
    let hosts = Hosts::tcp();
    for address in NOT_ADDRESSES {
        let builder = hosts.builder(1).members([(1, address)]).listen(hosts.address(1));
        assert_invalid(hosts.try_start(builder), address);
        assert!(!hosts.data(1).exists());
    }
}

#[test]
fn contact_needs_a_host_and_a_port() {
    let hosts = Hosts::tcp();
    for address in NOT_ADDRESSES {
        assert_invalid(hosts.try_start(hosts.joining(1, 2).join([address])), address);
    }
}

#[test]
fn new_member_needs_a_host_and_a_port() {
    let hosts = Hosts::tcp();
    let explicit = hosts.builder(2).members([(2, hosts.address(2))]);
    for builder in [hosts.initial(1, 1), explicit.cluster(TcpCluster::new(Vec::new(), None))] {
        let replica = hosts.start(builder);
        for address in NOT_ADDRESSES {
            let change = MemberChange::new().add_learner(3, address);
            assert_invalid(wait(replica.change_members(change)), address);
        }
    }
}

#[test]
fn stored_address_in_another_form_opens_and_can_be_corrected() {
    let hosts = Hosts::tcp();
    let custom = hosts.start(hosts.initial(1, 1).cluster(MemoryCluster::new().link(1)));
    wait(custom.change_members(MemberChange::new().add_learner(2, NOT_ADDRESSES[0]))).unwrap();
    stop([custom]);

    let replica = hosts.start(hosts.initial(1, 1));
    propose(&replica, "written");
    assert_eq!(recorded_address(&replica, 2), NOT_ADDRESSES[0]);
    wait(replica.change_members(MemberChange::new().set_address(2, hosts.address(2)))).unwrap();
}

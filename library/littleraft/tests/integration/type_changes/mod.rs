//! Checks the documented table of type changes. Each ends with equal states, or with a named error.

mod attributes;
mod releases;

use std::collections::BTreeMap;

use littleraft::disk::MemoryDisk;
use littleraft::{Builder, Replica};

use self::releases::{Account, New, Old, Release};
use crate::common::hosts::{Hosts, await_stop, read};
use crate::common::log::is_compacted;
use crate::common::{VirtualTime, short_timing, stop, test_builder, until, until_some, wait};

const TABLE: &str = include_str!("../../../doc/type-changes.md");
const CHANGED_DEFAULT: &str = "Change the `Default` of the state";
const FIRST_BALANCE: u64 = 100;

/// A row of the table, with the command that each release proposes.
struct Change {
    name: &'static str,
    old: Old,
    new: New,
    /// The fields or variants, one of which each error must name.
    culprits: &'static [&'static str],
}

const CHANGES: &[Change] = &[
    Change {
        name: "Add an optional field",
        old: Old::AddField {},
        new: New::AddField { bonus: None },
        culprits: &[],
    },
    Change {
        name: "Add an optional field, and use it",
        old: Old::AddField {},
        new: New::AddField { bonus: Some(7) },
        culprits: &["bonus"],
    },
    Change {
        name: "Add a field without `skip_serializing_if`",
        old: Old::AddWrittenField {},
        new: New::AddWrittenField { bonus: None },
        culprits: &["bonus"],
    },
    Change {
        name: "Add a field without `default`",
        old: Old::AddRequiredField {},
        new: New::AddRequiredField { bonus: 7 },
        culprits: &["bonus"],
    },
    Change {
        name: "Add a field to a unit variant",
        old: Old::Unit,
        new: New::Unit { bonus: None },
        culprits: &["Unit"],
    },
    Change {
        name: "Remove a field",
        old: Old::RemoveField { tip: 7 },
        new: New::RemoveField {},
        culprits: &["tip"],
    },
    Change {
        name: "Rename a field",
        old: Old::RenameField { tip: Some(7) },
        new: New::RenameField { bonus: Some(7) },
        culprits: &["tip", "bonus"],
    },
    Change {
        name: "Rename a field, with `alias = \"old\"`",
        old: Old::AliasField { tip: Some(7) },
        new: New::AliasField { bonus: Some(7) },
        culprits: &["bonus"],
    },
    Change {
        name: "Rename a field or variant, with `rename = \"old\"`",
        old: Old::KeepNames { tip: 7 },
        new: New::KeepWireNames { bonus: 7 },
        culprits: &[],
    },
    Change {
        name: "Reorder named fields",
        old: Old::ReorderFields { gross: 9, fee: 2 },
        new: New::ReorderFields { gross: 9, fee: 2 },
        culprits: &[],
    },
    Change { name: "Add a variant", old: Old::One, new: New::One, culprits: &[] },
    Change {
        name: "Add a variant, and use it",
        old: Old::One,
        new: New::Added,
        culprits: &["Added"],
    },
    Change { name: "Remove a variant", old: Old::Removed, new: New::One, culprits: &["Removed"] },
    Change {
        name: "Rename a variant",
        old: Old::FormerName,
        new: New::OtherName,
        culprits: &["FormerName", "OtherName"],
    },
    Change { name: "Reorder variants", old: Old::One, new: New::Two, culprits: &[] },
    Change { name: CHANGED_DEFAULT, old: Old::One, new: New::One, culprits: &[] },
];

#[test]
fn changes_in_the_log_have_the_documented_results() {
    check_table(false);
}

#[test]
fn changes_in_snapshots_have_the_documented_results() {
    check_table(true);
}

#[test]
fn unknown_field_in_a_received_snapshot_starts_no_repair() {
    fn start<C: Release>(hosts: &Hosts, builder: Builder<Account<C>>) -> Replica<Account<C>> {
        let empty = || Account { balance: 0, deposits: Vec::new() };
        hosts.track(builder.start(empty).unwrap())
    }
    let hosts = Hosts::new();
    let new = [1, 2].map(|id| start(&hosts, hosts.initial(id, 2)));
    wait(new[0].propose(New::AddField { bonus: Some(7) })).unwrap();
    for replica in &new {
        until("the log is compacted", || {
            wait(replica.propose(New::One)).unwrap();
            wait(replica.take_snapshot()).unwrap();
            is_compacted(replica, 1)
        });
    }

    let old = start::<Old>(&hosts, hosts.joining(3, 1));
    let reason = await_stop(&old).to_string();
    assert!(reason.contains("unknown field `bonus`"), "{reason}");
    assert_eq!(old.status().repair, None);
    stop([old]);
    hosts.assert_data_is_kept(3);

    let upgraded = start::<New>(&hosts, hosts.joining(3, 1));
    assert_eq!(read(&upgraded, |account| account.deposits[0].amount()), 7);
    assert_eq!(upgraded.status().repair, None);
}

fn check_table(takes_snapshots: bool) {
    for change in CHANGES {
        check_row(change, takes_snapshots);
    }
}

fn check_row(change: &Change, takes_snapshots: bool) {
    let balance = if change.name == CHANGED_DEFAULT { 2 * FIRST_BALANCE } else { FIRST_BALANCE };
    let cluster = || Cluster::new(takes_snapshots);
    let results = [
        cluster().upgrade_one_by_one(change, balance),
        cluster().switch(change.old, change.new, balance),
        cluster().switch(change.new, change.old, balance),
    ];
    let [mut rolling, restart, rollback] = results.map(|result| describe(change, result));
    // If neither release reads the other's data, the order of the writes decides which one stops.
    if rolling == "new stops" && rollback == "old stops" {
        rolling = "either stops".into();
    }
    let row = format!("| {} | {rolling} | {restart} | {rollback} |", change.name);
    assert!(TABLE.contains(&row), "the table lacks {row}");
}

fn describe(change: &Change, result: Result<(), Failure>) -> String {
    let Err(Failure { release, message }) = result else {
        return "works".into();
    };
    let is_named = |name| message.split(['`', '.']).any(|word| word == name);
    assert!(change.culprits.iter().copied().any(is_named), "{}: {message}", change.name);
    format!("{release} stops")
}

/// The error of a replica that has stopped applying.
#[derive(Debug)]
struct Failure {
    release: &'static str,
    message: String,
}

impl Failure {
    fn of<C: Release>(error: impl ToString) -> Self {
        Self { release: C::NAME, message: error.to_string() }
    }
}

/// The running replicas of one release, by id.
struct Replicas<C: Release>(BTreeMap<u64, Replica<Account<C>>>);

impl<C: Release> Drop for Replicas<C> {
    fn drop(&mut self) {
        stop(self.0.values().cloned());
    }
}

struct Cluster {
    disks: [MemoryDisk; 3],
    takes_snapshots: bool,
    /// The amounts of the acknowledged commands, and the index of the last one.
    amounts: Vec<u64>,
    last_index: u64,
    _time: VirtualTime,
}

impl Cluster {
    fn new(takes_snapshots: bool) -> Self {
        Self {
            disks: Default::default(),
            takes_snapshots,
            amounts: Vec::new(),
            last_index: 0,
            _time: VirtualTime::start(),
        }
    }

    fn upgrade_one_by_one(&mut self, change: &Change, balance: u64) -> Result<(), Failure> {
        let mut old = self.start_all(FIRST_BALANCE)?;
        let mut new = Replicas(BTreeMap::new());
        for id in 1..=3 {
            self.propose(&old.0[&id], change.old);
            self.check(&old)?;
            stop(old.0.remove(&id));
            new.0.insert(id, self.start(id, balance)?);
            self.check(&new)?;
            self.propose(&new.0[&id], change.new);
            self.check(&new)?;
            self.check(&old)?;
        }
        Ok(())
    }

    /// Restarts all replicas with another release. If that fails, the first release must resume.
    fn switch(
        &mut self,
        from: impl Release,
        to: impl Release,
        balance: u64,
    ) -> Result<(), Failure> {
        self.run_all(from, FIRST_BALANCE).unwrap();
        self.run_all(to, balance).inspect_err(|_| self.run_all(from, FIRST_BALANCE).unwrap())
    }

    /// Starts all replicas with one release, proposes a command, and stops them.
    fn run_all<C: Release>(&mut self, command: C, balance: u64) -> Result<(), Failure> {
        let replicas = self.start_all(balance)?;
        self.check(&replicas)?;
        self.propose(&replicas.0[&1], command);
        self.check(&replicas)
    }

    fn start_all<C: Release>(&self, balance: u64) -> Result<Replicas<C>, Failure> {
        let mut replicas = Replicas(BTreeMap::new());
        for id in 1..=3 {
            replicas.0.insert(id, self.start(id, balance)?);
        }
        Ok(replicas)
    }

    fn start<C: Release>(&self, id: u64, balance: u64) -> Result<Replica<Account<C>>, Failure> {
        test_builder(id)
            .members((1..=3).map(|id| (id, id.to_string())))
            .timing(short_timing())
            .disk(self.disks[id as usize - 1].clone())
            .start(move || Account { balance, deposits: Vec::new() })
            .map_err(Failure::of::<C>)
    }

    fn propose<C: Release>(&mut self, replica: &Replica<Account<C>>, command: C) {
        self.last_index = wait(replica.propose(command)).unwrap();
        self.amounts.push(command.amount());
    }

    /// Waits until each replica has the state that the acknowledged commands imply, or an error.
    fn check<C: Release>(&self, replicas: &Replicas<C>) -> Result<(), Failure> {
        for replica in replicas.0.values() {
            until_some("the replica has applied the log or failed", || {
                let status = replica.status();
                match (status.apply_error, status.stopped) {
                    (Some(error), _) => Some(Err(Failure::of::<C>(error))),
                    (_, Some(reason)) => Some(Err(Failure::of::<C>(reason))),
                    _ => (status.applied >= self.last_index.max(1)).then_some(Ok(())),
                }
            })?;
            let state = replica.read_stale(|account| {
                let amounts = account.deposits.iter().map(|deposit| deposit.amount());
                (account.balance, amounts.collect::<Vec<u64>>())
            });
            let balance = FIRST_BALANCE + self.amounts.iter().sum::<u64>();
            assert_eq!(wait(state).unwrap().value, (balance, self.amounts.clone()));
            if self.takes_snapshots {
                wait(replica.take_snapshot()).unwrap();
            }
        }
        Ok(())
    }
}

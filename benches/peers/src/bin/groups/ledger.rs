//! Groups that record which writes they have applied. `check-groups` describes the requests.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::fs::File;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use littleraft::config::{Config, Tls};
use littleraft::error::ProposeError;
use littleraft::status::Event;
use littleraft::{Context, Replica, StateMachine};
use littleraft_groups::Groups;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::runtime::Builder;
use tokio::time::sleep;

use crate::{Host, Result, serve, tenants};

const SNAPSHOT_ENTRIES: u64 = 50;
/// The number is small, so that a host often needs a snapshot after a kill or a pause.
const RETAINED_ENTRIES: u64 = 5;
/// The cause of the repair that follows a wipe.
const WIPE_CAUSE: &str = "its data directory was empty";
const SECRET: &str = "a-secret-for-hosts-that-run-only-on-loopback";
/// The pause between two writes of a client.
const PAUSE: Duration = Duration::from_millis(50);

/// Identifies a write within its group. Each process is a writer, and counts from one.
#[derive(Clone, Copy, Hash, Serialize, Deserialize)]
struct WriteId {
    writer: u64,
    sequence: u64,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Ledger {
    writers: BTreeMap<u64, Applied>,
    /// The writes that were applied more than once.
    duplicates: Vec<WriteId>,
    /// A hash of all writes, which depends on their order.
    digest: u64,
}

/// The sequence numbers up to `last`, except for the `gaps`.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Applied {
    last: u64,
    gaps: BTreeSet<u64>,
}

impl Applied {
    /// Returns whether the number is new.
    fn insert(&mut self, sequence: u64) -> bool {
        if sequence <= self.last {
            return self.gaps.remove(&sequence);
        }
        self.gaps.extend(self.last + 1..sequence);
        self.last = sequence;
        true
    }
}

impl StateMachine for Ledger {
    /// `None` only shows that the group accepts writes.
    type Command = Option<WriteId>;
    type Response = ();

    fn apply(&mut self, command: Option<WriteId>, _: &Context) {
        let Some(id) = command else { return };
        self.digest = BuildHasherDefault::<DefaultHasher>::new().hash_one((self.digest, id));
        if !self.writers.entry(id.writer).or_default().insert(id.sequence) {
            self.duplicates.push(id);
        }
    }
}

/// A file of lines `KIND GROUP DETAIL`. It has no buffer, so that it survives `kill -9`.
struct Journal(File);

impl Journal {
    fn record(&self, kind: &str, group: u64, detail: impl Debug) {
        let line = format!("{kind} {group} {detail:?}\n");
        (&self.0).write_all(line.as_bytes()).expect("journal should be writable");
    }

    fn observe(&self, group: u64, event: &Event) {
        match event {
            Event::SnapshotReceived { from: sender, .. } => self.record("snapshot", group, sender),
            Event::Repair(repair) if repair.cause == WIPE_CAUSE => {}
            // Any other repair could hide a replica that has diverged.
            Event::Repair(_) | Event::Stopped(_) => self.record("failure", group, event),
            _ => {}
        }
    }
}

/// The clients of this process, one for each group.
struct Clients {
    groups: Groups<Ledger>,
    writer: u64,
    journal: Arc<Journal>,
    is_stopping: AtomicBool,
}

impl Clients {
    /// Writes to the first `count` groups until the clients are stopped.
    fn run(&self, count: u64) -> Result<()> {
        let runtime = Builder::new_current_thread().enable_time().build()?;
        runtime.block_on(join_all((0..count).map(|group| self.write_to(group))));
        Ok(())
    }

    async fn write_to(&self, group: u64) {
        let mut id = WriteId { writer: self.writer, sequence: 0 };
        while !self.is_stopping.load(Ordering::Relaxed) {
            if let Ok(replica) = self.groups.get(group) {
                id.sequence += 1;
                let outcome = match replica.propose(Some(id)).await {
                    Ok(()) => "acknowledged",
                    Err(ProposeError::Unknown { .. }) => "unknown",
                    Err(_) => "rejected",
                };
                self.journal.record(outcome, group, id.sequence);
            }
            sleep(PAUSE).await;
        }
    }
}

pub async fn run(host: &Host, create: bool, writer: u64, journal: &Path) -> Result<()> {
    let journal = Arc::new(Journal(File::options().append(true).create_new(true).open(journal)?));
    let groups = start(host, create, journal.clone())?;
    let clients = Clients { groups: groups.clone(), writer, journal, is_stopping: false.into() };
    let (clients, count) = (Arc::new(clients), host.groups);
    let mut writing = Some(thread::spawn({
        let clients = clients.clone();
        move || clients.run(count)
    }));
    serve(async |name, numbers| match name {
        "write" => {
            host.write_to_all(&groups, None).await;
            Ok(Value::Null)
        }
        "voters" => {
            let is_voter = |replica: Replica<_>| replica.status().is_voter;
            Ok(json!((0..count).filter(|group| groups.get(*group).is_ok_and(is_voter)).count()))
        }
        "stop" => {
            clients.is_stopping.store(true, Ordering::Relaxed);
            let writing = writing.take().ok_or("the clients have already stopped")?;
            writing.join().expect("clients should not panic").map(|()| Value::Null)
        }
        "ledgers" => {
            let read = async |group| -> Result<Ledger> {
                Ok(groups.get(group)?.read(Ledger::clone).await?)
            };
            Ok(json!(try_join_all((0..count).map(read)).await?))
        }
        _ => tenants::respond(host, &groups, name, numbers),
    })
    .await
}

fn start(host: &Host, create: bool, journal: Arc<Journal>) -> Result<Groups<Ledger>> {
    let mut options = host.options();
    options.tls = Some(Tls::from_secrets([SECRET]));
    let groups = Groups::start(options, |_, builder| {
        let mut config = Config::default();
        config.snapshot_entries = Some(SNAPSHOT_ENTRIES);
        config.retained_entries = Some(RETAINED_ENTRIES);
        builder.config(config).start(Ledger::default)
    })?;
    let count = host.groups;
    // The other groups are tenants, which stop when they leave.
    groups.observe(move |group, event| {
        if group < count {
            journal.observe(group, event);
        }
    });
    if create {
        host.create_groups(&groups)?;
    }
    Ok(groups)
}

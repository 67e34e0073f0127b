//! Writes the library's data for `write-fixtures` in the current directory: `fixture-writer KIND`.
//!
//! `library/admin/tests/admin/killed.rs` opens the data. The file `expected` has the state and the
//! request ids that its tests need.

#[path = "../../../../library/admin/tests/admin/fixture/account.rs"]
mod account;
#[path = "../../../../library/admin/tests/admin/fixture/diary.rs"]
mod diary;
// Each commit uses its own version of this file.
#[allow(dead_code)]
#[path = "../../../../library/admin/tests/admin/fixture/machines.rs"]
mod machines;

use std::error::Error;
use std::net::TcpListener;
use std::time::Duration;
use std::{env, fs, io};

use littleraft::config::Config;
use littleraft::membership::MemberChange;
use littleraft::raw::RawStateMachine;
use littleraft::request::{ProposeOptions, RequestId};
use littleraft::transport::MemoryCluster;
use littleraft::{Builder, Replica};
use littleraft_admin::Admin;
use littleraft_testing::{App, Test, TestCluster};
use serde::Serialize;
use tokio::time::sleep;

use self::account::Account;
use self::diary::{Diary, Note};
use self::machines::Counter;

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

const HOUR: Duration = Duration::from_secs(60 * 60);

fn main() -> Result {
    match env::args().nth(1).as_deref() {
        Some("service") => service(),
        Some("durable") => durable(),
        Some("sessions") => {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            let test = Test::new(App::new(Counter::default)).replicas(0).time_limit(2 * HOUR);
            let run = test.run(async |cluster| sessions(cluster).await.unwrap());
            runtime.enable_time().start_paused(true).build()?.block_on(run);
            Ok(())
        }
        _ => Err("usage: fixture-writer service|durable|sessions".into()),
    }
}

fn config() -> Config {
    let mut config = Config::default();
    config.token = "release".into();
    config.timeout = Duration::from_secs(60);
    config.segment_bytes = Some(64 << 10);
    config
}

fn builder<M: RawStateMachine>(id: u64, count: u64) -> Builder<M> {
    let members = (1..=count).map(|id| (id, format!("127.0.0.1:{id}")));
    Replica::builder(id).members(members).data_dir(format!("{id}/data")).config(config())
}

/// Returns the builder of a single member, and the port of its admin endpoint.
fn single<M: RawStateMachine>() -> Result<(Builder<M>, u16)> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let port = listener.local_addr()?.port();
    let builder = builder(1, 1).cluster(MemoryCluster::new().link(1));
    Ok((Admin::new().tokens(["secret"]).serve_on(builder, listener)?, port))
}

/// Waits until the membership has the admin port, in whichever field this version uses.
fn await_announcement<M: RawStateMachine>(replica: &Replica<M>, port: u16) -> Result {
    let fields = [format!("admin={port}"), format!("admin_port: Some({port})")];
    let announced = replica.status_when(move |status| {
        let status = format!("{status:?}");
        fields.iter().any(|field| status.contains(field))
    });
    announced.wait()?;
    Ok(())
}

fn with_id(id: RequestId) -> ProposeOptions {
    ProposeOptions::new().request_id(id)
}

fn expect(value: impl Serialize) -> Result {
    Ok(fs::write("expected", serde_json::to_vec(&value)?)?)
}

/// Prints a line, and waits until the caller responds or kills this process.
fn pause(line: impl ToString) -> Result {
    println!("{}", line.to_string());
    io::stdin().lines().next().ok_or("the input is closed")??;
    Ok(())
}

/// A session's command and a timer are once in the snapshot and once in the log. Another timer is
/// pending.
fn service() -> Result {
    let (builder, port) = single()?;
    let replica = builder.start(Diary::default)?;
    await_announcement(&replica, port)?;
    let mut session = replica.register_session().wait()?;
    let mut requests = Vec::new();
    for (timers, text) in [(1, "in the snapshot"), (2, "in the log")] {
        let (id, note) = (session.next_request_id(), Note::Text(text.into()));
        let response = replica.propose_with(note.clone(), with_id(id)).wait()?.response;
        requests.push((id, note, response));
        replica.propose(Note::Reminder { delay: Duration::ZERO }).wait()?;
        replica.read_when(move |diary| (diary.timers == timers).then_some(())).wait()?;
        if timers == 1 {
            replica.take_snapshot().wait()?;
        }
    }
    replica.propose(Note::Reminder { delay: Duration::from_secs(5) }).wait()?;
    let diary = replica.read(Diary::clone).wait()?;
    expect((port, &diary, requests))?;
    pause(port)?;
    assert!(replica.read(|diary| diary.deadline).wait()?.is_some(), "the backup took too long");
    pause("done")
}

/// The total is 42, and the library's state has a session.
fn durable() -> Result {
    let (builder, port) = single()?;
    let replica = builder.start_durable(Account::open)?;
    await_announcement(&replica, port)?;
    let mut session = replica.register_session().wait()?;
    let used = session.next_request_id();
    replica.propose_with(40, with_id(used)).wait()?;
    replica.propose(2).wait()?;
    expect((used, session.next_request_id()))?;
    pause(port)?;
    pause("done")
}

/// Registers 140 sessions, and uses the first one only after 62 minutes with a command each second.
/// Member 1 has no snapshot, member 3 has one after 20 minutes, and member 2 two at the end.
async fn sessions(cluster: TestCluster<Counter>) -> Result {
    let start = |id| {
        let mut config = config();
        config.retained_entries = Some(0);
        cluster.attach(id, builder(id, 3).config(config)).start(Counter::default)
    };
    let [first, leader, third] = [start(1)?, start(2)?, start(3)?];
    let mut idle = leader.register_session().await?;
    for _ in 1..140 {
        leader.register_session().await?;
    }
    // Partitioned learners catch up in a few large batches, which keeps their files small.
    leader.transfer_leadership(Some(leader.id())).await?;
    leader.change_members(MemberChange::new().demote(1).demote(3)).await?;
    for (minutes, member) in [(20, &third), (42, &leader)] {
        cluster.isolate(2);
        for _ in 0..minutes * 60 {
            sleep(Duration::from_secs(1)).await;
            leader.propose(1).await?;
        }
        cluster.heal();
        first.read(|_| ()).await?;
        third.read(|_| ()).await?;
        member.take_snapshot().await?;
    }
    leader.change_members(MemberChange::new().promote(1).promote(3)).await?;
    // The log is only compacted up to the older of two snapshots.
    leader.take_snapshot().await?;
    let used = idle.next_request_id();
    leader.propose_with(1_000_000, with_id(used)).await?;
    expect((used, idle.next_request_id()))?;
    for member in [&first, &leader, &third] {
        assert_eq!(member.read(machines::App::total).await?, 1_003_720);
    }
    while fs::exists("2/data/0000000000000001.wal")? {
        sleep(Duration::from_secs(1)).await;
    }
    for member in [first, third, leader] {
        member.stop().await?;
    }
    Ok(())
}

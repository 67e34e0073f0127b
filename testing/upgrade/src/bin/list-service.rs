//! A member for `rolling-upgrade`: `list-service ID DIRECTORY PORT...`. It is a host with as many
//! groups as the variable `GROUP_COUNT` specifies, or a single replica if that is not set. It also
//! reads the variables `SECRETS` and `ALLOW_UNAUTHENTICATED`.
//!
//! Each line of its input has a group and a request. It responds with a line of JSON, which is
//! `{"error": ...}` if the request has failed.

use std::error::Error;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{env, io};

use littleraft::config::{Config, Tls};
use littleraft::error::StartError;
use littleraft::request::ProposeOptions;
use littleraft::status::{Event, State};
use littleraft::{Builder, Context, Replica, StateMachine};
use littleraft_groups::{Groups, Options};
use serde_json::{Value, json};

type Result<T> = std::result::Result<T, Box<dyn Error>>;
/// The group and the sender of each snapshot that this process has received.
type Snapshots = Arc<Mutex<Vec<(u64, u64)>>>;

/// Appends numbers, and responds with their positions.
#[derive(Default, serde::Serialize, serde::Deserialize)]
struct List(Vec<u64>);

impl StateMachine for List {
    type Command = u64;
    type Response = usize;

    fn apply(&mut self, number: u64, _: &Context) -> usize {
        self.0.push(number);
        self.0.len() - 1
    }
}

fn main() -> Result<()> {
    let arguments: Vec<String> = env::args().collect();
    let [_, id, dir, ports @ ..] = &arguments[..] else {
        return Err("usage: list-service ID DIR PORT...".into());
    };
    let id: u64 = id.parse()?;
    let addresses = ports.iter().map(|port| format!("127.0.0.1:{port}"));
    let members: Vec<(u64, String)> = (1..).zip(addresses).collect();
    let snapshots = Snapshots::default();
    let Ok(count) = env::var("GROUP_COUNT") else {
        let builder = Replica::builder(id).members(members).data_dir(dir);
        let builder = match security() {
            (Some(tls), true) => builder.tls(tls).allow_unauthenticated(),
            (Some(tls), false) => builder.tls(tls),
            (None, _) => builder,
        };
        let replica = start(0, builder, &snapshots)?;
        serve(|_| Ok(replica.clone()), &snapshots)?;
        return Ok(replica.stop().wait()?);
    };
    let (_, address) = members.iter().find(|member| member.0 == id).ok_or("the ID has no port")?;
    let mut options = Options::new(id, address, dir);
    (options.tls, options.allow_unauthenticated) = security();
    let received = snapshots.clone();
    let groups = Groups::start(options, move |group, builder| start(group, builder, &received))?;
    let existing = groups.list()?;
    for group in 0..count.parse()? {
        if existing.contains(&group) {
            groups.open(group)?;
        } else {
            groups.create(group, members.clone())?;
        }
    }
    serve(|group| Ok(groups.get(group)?), &snapshots)?;
    Ok(groups.stop().wait()?)
}

fn security() -> (Option<Tls>, bool) {
    let tls = env::var("SECRETS").map(|all| Tls::from_secrets(all.split(',')));
    (tls.ok(), env::var_os("ALLOW_UNAUTHENTICATED").is_some())
}

fn start(
    group: u64,
    builder: Builder<List>,
    snapshots: &Snapshots,
) -> std::result::Result<Replica<List>, StartError> {
    let mut config = Config::default();
    config.segment_bytes = Some(1 << 20);
    config.timeout = Duration::from_secs(30);
    // The log is short, so that a member needs a snapshot after a restart.
    config.snapshot_entries = Some(20);
    config.retained_entries = Some(0);
    config.catch_up_bytes = 0;
    let snapshots = snapshots.clone();
    let builder = builder.config(config).observer(move |event| {
        if let Event::SnapshotReceived { from, .. } = event {
            snapshots.lock().unwrap().push((group, from.0));
        }
    });
    builder.start(List::default)
}

fn serve(replica: impl Fn(u64) -> Result<Replica<List>>, snapshots: &Snapshots) -> Result<()> {
    for line in io::stdin().lines() {
        let line = line?;
        let words: Vec<&str> = line.split(' ').collect();
        let respond = || execute(&replica(words[0].parse()?)?, &words[1..], snapshots);
        println!("{}", respond().unwrap_or_else(|error| json!({ "error": error.to_string() })));
    }
    Ok(())
}

fn execute(replica: &Replica<List>, request: &[&str], snapshots: &Snapshots) -> Result<Value> {
    Ok(match *request {
        ["append", number] => json!({ "position": replica.propose(number.parse()?).wait()? }),
        ["append", number, id] => {
            let options = ProposeOptions::new().request_id(serde_json::from_str(id)?);
            json!({ "position": replica.propose_with(number.parse()?, options).wait()?.response })
        }
        ["request-id"] => {
            let id = replica.register_session().wait()?.next_request_id();
            json!({ "id": serde_json::to_string(&id)? })
        }
        ["read"] => json!({ "list": replica.read(|list| list.0.clone()).wait()? }),
        ["lead"] => json!({ "leader": replica.transfer_leadership(Some(replica.id())).wait()?.0 }),
        ["status"] => {
            let status = replica.status();
            json!({
                "leader_term": (status.state == State::Leader).then_some(status.term),
                "first_index": status.first_index,
                "last_index": status.last_index,
                "is_voter": status.is_voter,
                "repair": status.repair.as_ref().map(|repair| format!("{repair:?}")),
                "snapshots": *snapshots.lock().unwrap(),
            })
        }
        _ => return Err("unknown request".into()),
    })
}

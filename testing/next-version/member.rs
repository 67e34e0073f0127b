//! One of three members: `member ID DIRECTORY PORT...`. It executes one request per line of its
//! input, and prints one line in response.

use std::error::Error;
use std::time::{Duration, SystemTime};
use std::{env, io};

use littleraft::config::Config;
use littleraft::membership::MemberChange;
use littleraft::{Context, Replica, StateMachine};

/// A counter whose command 0 sets a timer.
#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Counter {
    total: u64,
    deadline: Option<SystemTime>,
}

impl StateMachine for Counter {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, add: u64, context: &Context) -> u64 {
        self.deadline = (add == 0).then_some(context.time);
        self.total += add;
        self.total
    }

    fn next_deadline(&self) -> Option<SystemTime> {
        self.deadline
    }

    fn on_timer(&mut self, _: &Context) {
        self.deadline = None;
        self.total += 1_000;
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = env::args().collect();
    let [_, id, dir, ports @ ..] = &arguments[..] else {
        return Err("usage: member ID DIR PORT...".into());
    };
    let addresses = ports.iter().map(|port| format!("127.0.0.1:{port}"));
    let mut config = Config::default();
    config.segment_bytes = Some(1 << 20);
    config.timeout = Duration::from_secs(30);
    let builder = Replica::builder(id.parse::<u64>()?).members((1..).zip(addresses));
    let replica = builder.data_dir(dir).config(config).start(Counter::default)?;
    for request in io::stdin().lines() {
        println!(
            "{}",
            execute(&replica, &request?).unwrap_or_else(|error| format!("error: {error}"))
        );
    }
    Ok(replica.stop().wait()?)
}

fn execute(replica: &Replica<Counter>, request: &str) -> Result<String, Box<dyn Error>> {
    Ok(match request {
        "add" => replica.propose(1).wait()?.to_string(),
        "set-timer" => replica.propose(0).wait()?.to_string(),
        "read" => replica.read(|counter| counter.total).wait()?.to_string(),
        "read-stale" => replica.read_stale(|counter| counter.total).wait()?.value.to_string(),
        "lead" => replica.transfer_leadership(Some(replica.id())).wait()?.to_string(),
        "snapshot" => replica.take_snapshot().wait()?.to_string(),
        "set-priority" => {
            let change = MemberChange::new().set_priority(replica.id(), 1);
            replica.change_members(change).wait()?.version.to_string()
        }
        "is-voter" => replica.status().is_voter.to_string(),
        "repair" => format!("{:?}", replica.status().repair),
        "stopped" => format!("{:?}", replica.status().stopped),
        _ => return Err("unknown request".into()),
    })
}

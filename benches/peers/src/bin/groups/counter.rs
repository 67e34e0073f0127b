//! Groups that count their commands. `compare-groups` describes the requests.

use std::io::{self, Read};
use std::ops::Range;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use littleraft::raw::{Bytes, Encoding, InMemory, RawStateMachine};
use littleraft::status::State;
use littleraft::{Context, Replica};
use littleraft_benches::ObservedDisk;
use littleraft_groups::Groups;
use littleraft_peers::Client;
use littleraft_peers::groups::{COMMAND, load, measured_period};
use serde_json::{Value, json};

use crate::{Host, Result, serve};

const FLOOD_BACKOFF: Duration = Duration::from_millis(100);

/// Counts its commands. The first byte of a command is the time that it takes, in milliseconds.
#[derive(Default)]
struct Counter(u64);

impl RawStateMachine for Counter {
    type Kind = InMemory;
    type Command = Bytes;
    type Response = u64;
    type Snapshot = Vec<u8>;

    const COMMAND_ENCODING: Encoding<Bytes> = Encoding::BYTES;

    fn apply(&mut self, command: Bytes, _: &Context) -> io::Result<u64> {
        if let Some(&millis @ 1..) = command.first() {
            thread::sleep(Duration::from_millis(millis.into()));
        }
        self.0 += 1;
        Ok(self.0)
    }

    fn snapshot(&self) -> io::Result<Vec<u8>> {
        Ok(self.0.to_le_bytes().to_vec())
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut bytes = [0; 8];
        snapshot.read_exact(&mut bytes)?;
        self.0 = u64::from_le_bytes(bytes);
        Ok(())
    }
}

pub async fn run(host: &Host, sync_delay: Duration) -> Result<()> {
    let slow_disk = ObservedDisk::new(move || thread::sleep(sync_delay));
    let disk = (!sync_delay.is_zero()).then(|| Arc::new(slow_disk) as _);
    let groups = Groups::start_with_disk(host.options(), disk, |_, builder| {
        builder.start(Counter::default)
    })?;
    host.create_groups(&groups)?;
    let mut flooder = None;
    serve(async |name, numbers| match (name, numbers) {
        ("write", _) => {
            host.write_to_all(&groups, Bytes::from_static(COMMAND)).await;
            Ok(Value::Null)
        }
        ("leaders", []) => {
            let leads = |replica| Group(replica).is_leader();
            Ok((0..host.groups).filter(|group| groups.get(*group).is_ok_and(leads)).collect())
        }
        ("load", [millis, targets @ ..]) => {
            let clients = targets.iter().map(|group| Ok(Group(groups.get(*group)?)));
            Ok(json!(load(clients.collect::<Result<_>>()?, measured_period(*millis)).await))
        }
        ("flood", &[millis, group, burst, size, apply_millis]) => {
            let (replica, measured) = (groups.get(group)?, measured_period(millis));
            let command = vec![apply_millis.try_into()?; size as usize];
            flooder = Some(thread::spawn(move || flood(&replica, &command, burst, measured)));
            Ok(Value::Null)
        }
        ("flooded", []) => {
            let flooder = flooder.take().ok_or("no flood was started")?;
            Ok(json!(flooder.join().expect("flood should not panic")))
        }
        _ => Err(format!("invalid request: {name} {numbers:?}").into()),
    })
    .await
}

#[derive(Clone)]
struct Group(Replica<Counter>);

impl Client for Group {
    fn is_leader(&self) -> bool {
        self.0.status().state == State::Leader
    }

    async fn write(&self, command: Vec<u8>) -> bool {
        self.0.propose(command.into()).await.is_ok()
    }
}

/// Proposes `burst` commands at a time, and counts those that succeed in the `measured` period.
fn flood(replica: &Replica<Counter>, command: &[u8], burst: u64, measured: Range<Instant>) -> u64 {
    let mut writes = 0;
    while Instant::now() < measured.end {
        let responses: Vec<_> =
            (0..burst).map(|_| replica.propose(Bytes::copy_from_slice(command))).collect();
        let mut has_failed = false;
        for response in responses {
            if response.wait().is_err() {
                has_failed = true;
            } else if measured.contains(&Instant::now()) {
                writes += 1;
            }
        }
        if has_failed {
            thread::sleep(FLOOD_BACKOFF);
        }
    }
    writes
}

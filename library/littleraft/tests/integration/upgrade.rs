//! Rolling upgrades of the state machine.

use std::io;

use littleraft::error::{ProposeError, Unavailable};
use littleraft::status::State;
use littleraft::{Context, Replica, StateMachine};
use serde::{Deserialize, Serialize};

use crate::common::hosts::Hosts;
use crate::common::{stop, until, until_some, wait};

/// A state machine that stores numbers.
#[derive(Default, Serialize, Deserialize)]
struct Old(Vec<String>);

impl StateMachine for Old {
    type Command = u8;
    type Response = ();

    fn apply(&mut self, number: u8, _: &Context) {
        self.0.push(number.to_string());
    }
}

/// The next release of [`Old`], which also accepts text, and responds with the command's index.
#[derive(Default, Serialize, Deserialize)]
struct New(Vec<String>);

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum NumberOrText {
    Number(u8),
    Text(String),
}

impl StateMachine for New {
    type Command = NumberOrText;
    type Response = u64;

    fn apply(&mut self, command: NumberOrText, context: &Context) -> u64 {
        self.0.push(match command {
            NumberOrText::Number(number) => number.to_string(),
            NumberOrText::Text(text) => text,
        });
        context.index
    }
}

fn start<M: StateMachine + Default>(hosts: &Hosts, id: u64) -> Replica<M> {
    hosts.track(hosts.initial(id, 3).start(M::default).unwrap())
}

#[test]
fn old_replica_stops_applying_at_an_unknown_command_until_it_is_upgraded() {
    let hosts = Hosts::new();
    let old = start::<Old>(&hosts, 1);
    let [two, three] = [2, 3].map(|id| start::<New>(&hosts, id));
    until("the old replica leads", || {
        for replica in [&two, &three] {
            // This fails during an election.
            let _ = wait(replica.transfer_leadership(Some(old.id())));
        }
        old.status().state == State::Leader
    });
    let index = wait(two.propose(NumberOrText::Text("new".into()))).unwrap();

    let paused =
        old.status_when(|status| status.apply_error.is_some() && status.state == State::Follower);
    let error = wait(paused).unwrap().apply_error.unwrap();
    assert_eq!(error.kind, io::ErrorKind::Unsupported);
    assert!(error.to_string().contains(&format!("paused at index {index} ")), "{error}");
    let fact = format!("cannot decode the command in entry {index}:");
    assert!(error.to_string().contains(&fact), "{error}");
    assert!(error.to_string().contains("a binary that can decode it"), "{error}");

    // Replica 2 now needs the paused replica's vote and acknowledgments.
    stop([two, three]);
    let two = start::<New>(&hosts, 2);
    until_some("a command is committed", || {
        match wait(two.propose(NumberOrText::Number(1))) {
            // If the paused replica is elected, it rejects proposals until it has transferred
            // leadership.
            Err(ProposeError::Unavailable(Unavailable::ApplyPaused)) => None,
            result => Some(result),
        }
    })
    .unwrap();
    assert!(old.status().applied < index);

    assert_eq!(wait(old.stop()), Ok(()));
    let upgraded = start::<New>(&hosts, 1);
    wait(upgraded.propose(NumberOrText::Number(2))).unwrap();
    let commands = wait(upgraded.read(|state| state.0.clone())).unwrap();
    assert_eq!(commands, ["new", "1", "2"]);
}

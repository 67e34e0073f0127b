//! Simulation test: all replicas must have the same jobs despite crashes and message loss.

use littleraft_sim::{Simulation, WorkloadRng};

use crate::job::{Client, Schedule};
use crate::machine::{Command, Machine};

fn command(random: &mut WorkloadRng<'_>) -> Command {
    let client = Client {
        replica: 1,
        connection: random.below(3),
    };
    let id = 1 + random.below(40);
    let tube = ["a", "b"][random.below(2) as usize].to_owned();
    let priority = random.below(3) as u32;
    let delay = random.below(3) as u32;
    let schedule = Schedule {
        priority,
        delay,
        time_to_run: 1 + random.below(4) as u32,
    };
    match random.below(14) {
        0..=3 => Command::Put {
            tube,
            schedule,
            body: vec![0; id as usize].into(),
        },
        4..=6 => Command::Reserve {
            client,
            tubes: vec![tube, "b".to_owned()],
        },
        7 => Command::ReserveJob { client, id },
        8 => Command::Delete { client, id },
        9 => Command::Release {
            client,
            id,
            priority,
            delay,
        },
        10 => Command::Bury {
            client,
            id,
            priority,
        },
        11 => Command::Kick { tube, bound: 3 },
        12 => Command::Pause {
            tube,
            seconds: delay,
        },
        _ => Command::Leave {
            client,
            is_replica_failure: random.below(2) == 0,
        },
    }
}

#[test]
fn replicas_agree_on_all_jobs() {
    Simulation::new(Machine::default, command)
        .run_all(1..=20)
        .unwrap();
}

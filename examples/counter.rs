//! Three replicas of a counter.
use littleraft::{Context, Replica, StateMachine};

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Counter(u64);

impl StateMachine for Counter {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, add: u64, _: &Context) -> u64 {
        self.0 += add;
        self.0
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let members = [1, 2, 3].map(|id| (id, format!("127.0.0.1:710{id}")));
    let builder = |id| Replica::builder(id).members(members.clone());
    let start = |id| builder(id).start(Counter::default);
    let replicas = [start(1)?, start(2)?, start(3)?];
    replicas[0].propose(1).wait()?; // or `.await`
    println!("total: {}", replicas[1].read(|counter| counter.0).wait()?);
    Ok(())
}

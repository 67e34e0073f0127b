use littleraft::{Context, Replica, StateMachine};

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Counter(u64);

impl StateMachine for Counter {
    type Command = u64;
    type Response = ();

    fn apply(&mut self, add: u64, _: &Context) {
        self.0 += add;
    }
}

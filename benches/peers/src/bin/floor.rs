//! Prints how many batches per second a bare loop of send, write, sync and reply commits.

use std::env;
use std::error::Error;
use std::time::Duration;

use littleraft_benches::Floor;

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<_> = env::args().collect();
    let [_, batch_bytes, seconds] = &arguments[..] else {
        return Err("usage: floor BATCH_BYTES SECONDS".into());
    };
    let time = Duration::from_secs_f64(seconds.parse()?);
    let stats = Floor::prepare(&env::temp_dir())?.measure(batch_bytes.parse()?, time)?;
    println!("{}", stats.rate);
    Ok(())
}

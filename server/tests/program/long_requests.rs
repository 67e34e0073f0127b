//! The memory use of requests that read many keys.

use littleraft_api::etcdserverpb::PutRequest;

use crate::common::Server;
use crate::common::sorting::{put, sort};
use crate::common::timeouts::block_on;

/// Returns the server's peak resident memory in KiB.
#[cfg(target_os = "linux")]
fn memory_kb(server: &Server) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid()));
    let status = status.expect("process should be running");
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let peak = peak.expect("field should be present").trim_end_matches("kB").trim();
    peak.parse().expect("value should be a number")
}

/// Each of these requests reads all values, and returns one key.
#[cfg(target_os = "linux")]
#[test]
fn sorting_by_value_does_not_hold_all_values_in_memory() {
    // A transaction may read 64 MiB.
    const MEGABYTES: u64 = 48;
    let server = Server::single_with_long_timeout(&[]);
    block_on(async {
        let mut kv = server.kv().await;
        for number in 0..MEGABYTES {
            let put =
                PutRequest { value: vec![b'x'; 1 << 20].into(), ..put(format!("many/{number}")) };
            kv.put(put).await.expect("write should succeed");
        }
        let before = memory_kb(&server);
        sort(&server).await;
        sort(&server).await;
        let growth = (memory_kb(&server) - before) >> 10;
        println!("{growth} MiB of additional memory");
        assert!(growth < 4 * MEGABYTES, "{growth} MiB");
    });
}

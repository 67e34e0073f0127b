//! Ties the server's lifetime to its parent process.

use std::io;

use littleraft::testing::Partition;

/// Makes this process exit when its parent exits. The parent's exit is detected when the stdin pipe
/// is closed, which happens even if the parent is killed with SIGKILL. This process then exits
/// abruptly, but no acknowledged write is lost. The parent can also simulate a network partition of
/// this replica by writing a line to stdin.
pub fn watch_parent() -> Partition {
    // A suspended process cannot detect that the pipe was closed, so on Linux, also have the kernel
    // kill this process when the parent exits. Other systems rely on the pipe alone.
    #[cfg(target_os = "linux")]
    {
        use rustix::process::{Signal, set_parent_process_death_signal};
        let _ = set_parent_process_death_signal(Some(Signal::KILL));
    }
    let partition = Partition::default();
    let controlled = partition.clone();
    std::thread::spawn(move || {
        for line in io::stdin().lines().map_while(Result::ok) {
            match &line[..] {
                "cut off" => controlled.cut_off(),
                "mend" => controlled.heal(),
                _ => {}
            }
        }
        std::process::exit(0);
    });
    partition
}

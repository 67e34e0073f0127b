//! A parent process that must not leave the server behind.

use std::io;

use little_raft::internals::Partition;

/// Ends this process when its parent ends. Even a parent killed with SIGKILL closes its end of the pipe. Nothing
/// acknowledged is lost, as after SIGKILL. Until then, the parent can cut this replica off by a line.
pub fn obey() -> Partition {
    // A paused process doesn't notice that the pipe was closed, but the kernel can still end it. Other systems have
    // only the pipe.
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

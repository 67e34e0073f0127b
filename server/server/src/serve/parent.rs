//! Ties the server's lifetime to its parent process.

use std::io;

use little_raft::internals::Partition;

/// Makes this process exit when its parent does. Even a parent killed with SIGKILL closes its end
/// of the pipe. As with SIGKILL, no acknowledged write is lost. The parent can also partition this
/// replica by writing a line to stdin.
pub fn watch_parent() -> Partition {
    // A stopped process does not notice that the pipe was closed, but on Linux the kernel can still
    // kill it. Other systems rely on the pipe alone.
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

//! Ties the server's lifetime to its parent process.

use std::io;

/// Makes this process exit when its parent exits. The parent's exit is detected when the stdin pipe
/// is closed, which happens even if the parent is killed with SIGKILL. This process then exits
/// abruptly, but no acknowledged write is lost.
pub fn watch_parent() {
    // A suspended process cannot detect that the pipe was closed, so on Linux, also have the kernel
    // kill this process when the parent exits. Other systems rely on the pipe alone.
    #[cfg(target_os = "linux")]
    {
        use rustix::process::{Signal, set_parent_process_death_signal};
        let _ = set_parent_process_death_signal(Some(Signal::KILL));
    }
    std::thread::spawn(|| {
        // A read error is treated like the end of the input.
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        #[allow(clippy::exit, reason = "only the binary watches its parent")]
        std::process::exit(0);
    });
}

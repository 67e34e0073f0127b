//! A pseudoterminal for testing interactive behavior.

use std::fs::File;

use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};

/// Opens a pseudoterminal and returns its two ends: the one used by the simulated user, and the one
/// attached to the child process.
pub fn terminal() -> (File, File) {
    let user = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).expect("openpt should succeed");
    grantpt(&user).expect("grantpt should succeed");
    unlockpt(&user).expect("unlockpt should succeed");
    let name = ptsname(&user, Vec::new()).expect("ptsname should succeed");
    let name = name.into_string().expect("name should be UTF-8");
    let program = File::options().read(true).write(true).open(name);
    (user.into(), program.expect("terminal should open"))
}

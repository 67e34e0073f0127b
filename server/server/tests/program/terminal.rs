//! A terminal for programs that behave otherwise in one.

use std::fs::File;

use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};

/// Opens a terminal: what its user types and sees, and what a program gets.
pub fn terminal() -> (File, File) {
    let user = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).expect("a terminal");
    grantpt(&user).expect("it is ours");
    unlockpt(&user).expect("it can be opened");
    let name = ptsname(&user, Vec::new()).expect("it has a name");
    let name = name.into_string().expect("it is plain");
    let program = File::options().read(true).write(true).open(name);
    (user.into(), program.expect("it can be opened"))
}

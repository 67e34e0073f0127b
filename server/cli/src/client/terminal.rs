//! Reads passwords from standard input with terminal echo disabled.

use std::io;

use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};

use super::ClientError;

/// Prompts for a password.
pub fn password() -> Result<String, ClientError> {
    let _echo_guard = EchoGuard::disable_echo();
    eprint!("Password: ");
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}

/// A guard that disables terminal echo, except for newlines, until it is dropped.
struct EchoGuard(Termios);

impl EchoGuard {
    /// Disables echo, or returns `None` if standard input is not a terminal.
    fn disable_echo() -> Option<Self> {
        let original = tcgetattr(io::stdin()).ok()?;
        let mut changed = original.clone();
        changed.local_modes -= LocalModes::ECHO;
        changed.local_modes |= LocalModes::ECHONL;
        tcsetattr(io::stdin(), OptionalActions::Now, &changed).ok()?;
        Some(Self(original))
    }
}

impl Drop for EchoGuard {
    fn drop(&mut self) {
        // Restoring the terminal settings is best effort, because `drop` cannot return an error.
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.0);
    }
}

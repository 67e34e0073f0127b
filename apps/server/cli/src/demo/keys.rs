//! Keyboard input.

use std::io::{self, IsTerminal, Read};
use std::thread;

use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use tokio::sync::mpsc;

use super::controls::Action;

/// Reads key presses without line buffering or echo. The terminal settings are restored on drop.
pub struct Keys {
    pressed: mpsc::UnboundedReceiver<char>,
    before: Option<Termios>,
}

/// A keyboard command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyCommand {
    /// Performs an action on a replica.
    Act(Action, usize),
    /// Quits the demo.
    Quit,
}

impl Keys {
    /// Starts reading key presses. If standard input is not a terminal, no keys are ever reported.
    pub fn listen() -> Self {
        let (sender, pressed) = mpsc::unbounded_channel();
        let before = io::stdin()
            .is_terminal()
            .then(disable_line_buffering)
            .flatten();
        if before.is_some() {
            thread::spawn(move || {
                let mut key = [0];
                while io::stdin().read_exact(&mut key).is_ok() {
                    if sender.send(char::from(key[0])).is_err() {
                        return;
                    }
                }
            });
        }
        Self { pressed, before }
    }

    /// Returns `true` if standard input is a terminal.
    pub fn has_terminal(&self) -> bool {
        self.before.is_some()
    }

    /// Waits for the next command, which is either `q` or a letter followed by a replica number.
    /// Never completes if standard input is not a terminal.
    pub async fn next_command(&mut self) -> KeyCommand {
        let mut letter = ' ';
        loop {
            let Some(key) = self.pressed.recv().await else {
                return std::future::pending().await;
            };
            if let Some(next_command) = next_command(letter, key) {
                return next_command;
            }
            letter = key;
        }
    }
}

impl Drop for Keys {
    fn drop(&mut self) {
        if let Some(before) = &self.before {
            let _ = tcsetattr(io::stdin(), OptionalActions::Now, before);
        }
    }
}

/// Disables line buffering and echo, and returns the previous settings. Ctrl-C still raises SIGINT.
fn disable_line_buffering() -> Option<Termios> {
    let before = tcgetattr(io::stdin()).ok()?;
    let mut changed = before.clone();
    changed.local_modes -= LocalModes::ICANON | LocalModes::ECHO;
    tcsetattr(io::stdin(), OptionalActions::Now, &changed).ok()?;
    Some(before)
}

fn next_command(letter: char, key: char) -> Option<KeyCommand> {
    let which = match key {
        'q' => return Some(KeyCommand::Quit),
        '1'..='3' => key as usize - '1' as usize,
        _ => return None,
    };
    match letter {
        'k' => Some(KeyCommand::Act(Action::Kill, which)),
        'p' => Some(KeyCommand::Act(Action::Pause, which)),
        'c' => Some(KeyCommand::Act(Action::Resume, which)),
        'r' => Some(KeyCommand::Act(Action::Start, which)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letter_and_digit_form_a_command() {
        assert_eq!(
            next_command('k', '1'),
            Some(KeyCommand::Act(Action::Kill, 0))
        );
        assert_eq!(
            next_command('r', '3'),
            Some(KeyCommand::Act(Action::Start, 2))
        );
        assert_eq!(next_command('k', '4'), None);
        assert_eq!(next_command('x', '1'), None);
        assert_eq!(next_command('k', 'q'), Some(KeyCommand::Quit));
    }
}

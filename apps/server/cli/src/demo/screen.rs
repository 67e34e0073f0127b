//! The demo's terminal output: scrolling text above a live status table.

use std::io::{self, IsTerminal, Write};
use std::sync::{Mutex, PoisonError};

/// The demo's output. It is written to standard output, or to standard error if standard output is
/// reserved for JSON.
pub struct Screen {
    to_stderr: bool,
    live: bool,
    drawn: Mutex<Drawn>,
}

/// The table at the bottom of the screen.
#[derive(Default)]
struct Drawn {
    table: String,
    footer: String,
    lines: usize,
}

impl Screen {
    /// Creates a screen that writes to standard error if `to_stderr` is set, and to standard output
    /// otherwise.
    pub fn new(to_stderr: bool) -> Self {
        let live = if to_stderr {
            io::stderr().is_terminal()
        } else {
            io::stdout().is_terminal()
        };
        Self {
            to_stderr,
            live,
            drawn: Mutex::default(),
        }
    }

    /// Returns `true` if the output is a terminal, in which the table can be redrawn.
    pub fn is_live(&self) -> bool {
        self.live
    }

    /// Prints text above the table.
    pub fn say(&self, text: &str) {
        let mut drawn = self.drawn.lock().unwrap_or_else(PoisonError::into_inner);
        let text = if self.live {
            text.to_owned()
        } else {
            plain(text)
        };
        self.write(&format!(
            "{}{text}\n{}",
            erase(&mut drawn),
            redraw(&mut drawn)
        ));
    }

    /// Replaces the table.
    pub fn draw(&self, table: &str) {
        if !self.live {
            return;
        }
        let mut drawn = self.drawn.lock().unwrap_or_else(PoisonError::into_inner);
        let erase = erase(&mut drawn);
        drawn.table = format!("\n{table}");
        self.write(&(erase + &redraw(&mut drawn)));
    }

    /// Sets the text below the table.
    pub fn footer(&self, text: &str) {
        self.drawn
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .footer = text.into();
    }

    /// Leaves the table on the screen and stops redrawing it.
    pub fn close(&self) {
        *self.drawn.lock().unwrap_or_else(PoisonError::into_inner) = Drawn::default();
    }

    fn write(&self, text: &str) {
        // Ignore errors, because failing to print must not abort the demo while the replicas are
        // still running.
        drop(if self.to_stderr {
            io::stderr().write_all(text.as_bytes())
        } else {
            io::stdout()
                .write_all(text.as_bytes())
                .and_then(|()| io::stdout().flush())
        });
    }
}

fn erase(drawn: &mut Drawn) -> String {
    match std::mem::take(&mut drawn.lines) {
        0 => String::new(),
        lines => format!("\x1b[{lines}A\r\x1b[J"),
    }
}

fn redraw(drawn: &mut Drawn) -> String {
    if drawn.table.is_empty() {
        return String::new();
    }
    let text = format!("{}{}", drawn.table, drawn.footer);
    drawn.lines = text.matches('\n').count();
    text
}

/// Returns the text in bold.
pub fn bold(text: &str) -> String {
    format!("\x1b[1m{text}\x1b[0m")
}

/// Returns the text dimmed.
pub fn dim(text: &str) -> String {
    format!("\x1b[2m{text}\x1b[0m")
}

/// Strips the bold and dim escape codes, for output that is not a terminal.
fn plain(text: &str) -> String {
    ["\x1b[1m", "\x1b[2m", "\x1b[0m"]
        .iter()
        .fold(text.to_owned(), |text, weight| text.replace(weight, ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_erased_before_the_next_line() {
        let mut drawn = Drawn {
            table: "\na\nb\n".into(),
            ..Drawn::default()
        };
        assert_eq!(erase(&mut drawn), "", "nothing has been drawn yet");
        assert_eq!(redraw(&mut drawn), "\na\nb\n");
        assert_eq!(erase(&mut drawn), "\x1b[3A\r\x1b[J");
        assert_eq!(plain(&bold("a")), "a");
    }
}

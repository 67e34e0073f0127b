//! Text for people, and JSON for scripts.

use std::io::{Write, stdout};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use serde_json::Value;

use super::Error;

/// The flag that selects the format.
#[derive(clap::Args, Clone, Copy, Debug, Default)]
pub(super) struct Output {
    /// Print the result as one line of JSON
    #[arg(long, global = true)]
    pub json: bool,
}

impl Output {
    pub fn print(self, json: Value, text: String) -> Result<(), Error> {
        let line = if self.json { json.to_string() } else { text };
        Ok(writeln!(stdout(), "{}", line.trim_end())?)
    }
}

/// Returns a table whose cells are the values of the `columns` in each of the JSON `rows`.
pub(super) fn table(columns: &[&str], rows: &[Value]) -> String {
    let cell = |value: &Value| match value {
        Value::Null => "-".into(),
        Value::String(text) => text.clone(),
        _ => value.to_string(),
    };
    let mut lines = vec![String::new(); rows.len() + 1];
    for column in columns {
        let mut cells = vec![column.to_uppercase()];
        cells.extend(rows.iter().map(|row| cell(&row[column])));
        let width = cells.iter().map(String::len).max().unwrap_or(0);
        for (line, cell) in lines.iter_mut().zip(cells) {
            *line += &format!("{cell:width$}  ");
        }
    }
    let lines: Vec<&str> = lines.iter().map(|line| line.trim_end()).collect();
    lines.join("\n")
}

/// Returns a progress indicator that counts bytes. It is shown only in a terminal, and is cleared
/// on drop.
pub(super) fn progress(action: &'static str) -> ProgressBar {
    let template = "{spinner} {msg} {binary_bytes} ({binary_bytes_per_sec})";
    let style = ProgressStyle::with_template(template).expect("template should be valid");
    let progress = ProgressBar::new_spinner().with_style(style);
    progress.enable_steady_tick(Duration::from_millis(100));
    let progress = progress.with_finish(ProgressFinish::AndClear);
    progress.with_message(action)
}

//! Progress bars for long operations, shown only in a terminal.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

const BYTES: &str = "{msg} {bar:30} {binary_bytes} of {binary_total_bytes}, {eta} left";
const COUNT: &str = "{msg} {bar:30} {human_pos} of {human_len}, {eta} left";
const BUSY: &str = "{spinner} {msg} {elapsed}";

/// Returns a progress bar that counts bytes. It is cleared on drop.
pub fn bytes(message: &'static str, bytes: u64) -> ProgressBar {
    with_style(ProgressBar::new(bytes), message, BYTES)
}

/// Returns a progress bar that counts items. It is cleared on drop.
pub fn count(message: &'static str, count: u64) -> ProgressBar {
    with_style(ProgressBar::new(count), message, COUNT)
}

/// Returns a spinner. It is cleared on drop.
pub fn busy(message: &'static str) -> ProgressBar {
    let spinner = with_style(ProgressBar::new_spinner(), message, BUSY);
    spinner.enable_steady_tick(Duration::from_millis(100));
    spinner
}

fn with_style(bar: ProgressBar, message: &'static str, template: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template).expect("template should be valid");
    let bar = bar.with_style(style).with_message(message);
    bar.with_finish(ProgressFinish::AndClear)
}

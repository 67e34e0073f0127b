//! Progress bars for long operations, shown only in a terminal.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

const BYTES: &str = "{msg} {bar:30} {binary_bytes} of {binary_total_bytes}, {eta} left";
const COUNT: &str = "{msg} {bar:30} {human_pos} of {human_len}, {eta} left";
const BUSY: &str = "{spinner} {msg} {elapsed}";

/// Returns a progress bar that counts bytes. It is cleared on drop.
pub fn bytes(what: &'static str, bytes: u64) -> ProgressBar {
    with_style(ProgressBar::new(bytes), what, BYTES)
}

/// Returns a progress bar that counts items. It is cleared on drop.
pub fn count(what: &'static str, count: u64) -> ProgressBar {
    with_style(ProgressBar::new(count), what, COUNT)
}

/// Returns a spinner. It is cleared on drop.
pub fn busy(what: &'static str) -> ProgressBar {
    let sign = with_style(ProgressBar::new_spinner(), what, BUSY);
    sign.enable_steady_tick(Duration::from_millis(100));
    sign
}

fn with_style(bar: ProgressBar, what: &'static str, template: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template).expect("template should be valid");
    let bar = bar.with_style(style).with_message(what);
    bar.with_finish(ProgressFinish::AndClear)
}

//! Progress bars on standard error. They are drawn only on a terminal, and are erased when they
//! are dropped.

use std::time::Duration;

pub use indicatif::ProgressBar;
use indicatif::ProgressStyle;

fn start_bar(label: &str, total: Option<u64>, template: &str) -> ProgressBar {
    let bar = total.map_or_else(ProgressBar::no_length, ProgressBar::new);
    let style = ProgressStyle::with_template(template);
    bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()));
    bar.set_message(label.to_owned());
    // The elapsed time must advance while the operation waits for the node.
    if !bar.is_hidden() {
        bar.enable_steady_tick(Duration::from_millis(200));
    }
    bar
}

/// Starts a bar that counts bytes. The total is `None` for a stream of unknown length.
pub fn start_byte_bar(label: &str, total: Option<u64>) -> ProgressBar {
    let template = if total.is_some() {
        "{msg} [{bar:30}] {decimal_bytes} of {decimal_total_bytes}, {eta} left"
    } else {
        "{msg} {decimal_bytes}, {elapsed}"
    };
    start_bar(label, total, template)
}

/// Starts a bar that counts items.
pub fn start_item_bar(label: &str, total: usize) -> ProgressBar {
    let template = "{msg} [{bar:30}] {pos} of {len}, {eta} left";
    start_bar(label, Some(total as u64), template)
}

/// Starts a display of the elapsed time, for an operation that reports no progress.
pub fn start_elapsed_timer(label: &str) -> ProgressBar {
    start_bar(label, None, "{msg} {elapsed}")
}

//! Progress output for the transfers: a bar on a terminal, plain lines elsewhere.

use std::io::{self, IsTerminal};

use indicatif::{ProgressBar, ProgressStyle};

/// The number of progress lines that are printed when there is no terminal.
const LINES: usize = 4;

pub(super) struct Progress {
    bar: ProgressBar,
    total: usize,
}

impl Progress {
    pub(super) fn new(total: usize) -> Self {
        let style = ProgressStyle::with_template("      {bar:40} {percent}% finished");
        let bar = match style {
            Ok(style) if io::stderr().is_terminal() => {
                ProgressBar::new(total as u64).with_style(style)
            }
            _ => ProgressBar::hidden(),
        };
        Self { bar, total }
    }

    /// Records that transfer number `finished` has finished. Counting starts at 1.
    pub(super) fn advance(&self, finished: usize) {
        self.bar.inc(1);
        let section = |count: usize| count * LINES / self.total;
        if self.bar.is_hidden() && section(finished) > section(finished - 1) {
            self.print_event(&format!("{}% finished.", section(finished) * 100 / LINES));
        }
    }

    /// Prints a line above the bar.
    pub(super) fn print_event(&self, text: &str) {
        self.bar.suspend(|| println!("      {text}"));
    }

    pub(super) fn finish(self) {
        self.bar.finish_and_clear();
    }
}

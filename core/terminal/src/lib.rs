//! Input and output of command-line programs: tables, charts, durations and times, prompts,
//! progress bars and the files that users supply.
//!
//! Names and values in the output often come from clients. [`table`] and [`print_text`] replace
//! their control characters, so that a client cannot control an operator's terminal.

mod chart;
mod columns;
mod diff;
mod input;
pub mod progress;
mod table;
mod text;
pub mod time;

pub use chart::{CHART_COLUMNS, ChartLine, render_chart};
pub use columns::TableCell;
pub use diff::line_diff;
pub use input::{
    InputError, ask_confirmation, read_exact_text, read_json, read_password, read_text,
};
pub use table::format_table;
pub use text::{CLEAR_SCREEN, format_count, print_text, replace_control_chars};

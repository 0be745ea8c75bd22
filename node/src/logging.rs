//! Log lines go to standard error.

use std::sync::OnceLock;

use serde::{Deserialize, Serialize};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::ParseError;

/// Puts another filter in the place of the first one.
static REPLACE: OnceLock<Box<dyn Fn(EnvFilter) + Send + Sync>> = OnceLock::new();

/// How a log line looks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    /// For people.
    #[default]
    Text,
    /// One JSON object a line.
    Json,
}

/// Starts logging. `DIWAN_LOG` in the environment counts more than `level`.
/// # Errors
/// `level` is not a filter.
pub fn init(level: &str, format: Format) -> Result<(), ParseError> {
    let filter = match EnvFilter::try_from_env("DIWAN_LOG") {
        Ok(filter) => filter,
        Err(_) => EnvFilter::try_new(level)?,
    };
    let lines = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        // It would be said on standard error, too, with a panic: whoever read it is gone.
        .log_internal_errors(false)
        .with_ansi(std::io::IsTerminal::is_terminal(&std::io::stderr()));
    match format {
        Format::Text => {
            let lines = lines.with_filter_reloading();
            let handle = lines.reload_handle();
            // The first one counts, as with the lines themselves. The handle only fails when the process ends.
            let _ = REPLACE.set(Box::new(move |filter| drop(handle.reload(filter))));
            lines.init();
        }
        Format::Json => lines.json().flatten_event(true).init(),
    }
    Ok(())
}

/// Logs text lines of that level from now on, whatever `DIWAN_LOG` said.
pub fn change(level: &str) {
    if let Some(replace) = REPLACE.get() {
        replace(EnvFilter::new(level));
    }
}

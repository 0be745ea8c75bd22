//! Logging setup. Log lines are written to standard error.

use std::sync::OnceLock;

use diwan_core_environment::with_current_log_targets;
use serde::{Deserialize, Serialize};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::ParseError;

/// Callback that replaces the active log filter.
static REPLACE_FILTER: OnceLock<Box<dyn Fn(EnvFilter) + Send + Sync>> = OnceLock::new();

/// Format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// Initialises logging. The `DIWAN_LOG` environment variable takes precedence over `level`.
///
/// # Errors
///
/// Returns an error if `level` is not a valid filter.
pub fn init(level: &str, format: Format) -> Result<(), ParseError> {
    let filter = match std::env::var("DIWAN_LOG").map(|level| parse_filter(&level)) {
        Ok(Ok(filter)) => filter,
        _ => parse_filter(level)?,
    };

    let subscriber = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        // Internal errors are also printed to standard error, which would panic if it has been
        // closed.
        .log_internal_errors(false)
        .with_ansi(std::io::IsTerminal::is_terminal(&std::io::stderr()));

    match format {
        Format::Text => {
            let subscriber = subscriber.with_filter_reloading();
            let handle = subscriber.reload_handle();
            // Only the first call takes effect, as with the subscriber. Reloading fails only during
            // process exit.
            let _ = REPLACE_FILTER.set(Box::new(move |filter| drop(handle.reload(filter))));
            subscriber.init();
        }
        Format::Json => subscriber.json().flatten_event(true).init(),
    }
    Ok(())
}

fn parse_filter(level: &str) -> Result<EnvFilter, ParseError> {
    EnvFilter::try_new(with_current_log_targets(level))
}

/// Changes the log level, overriding `DIWAN_LOG`. Has no effect on the JSON format.
pub fn change(level: &str) {
    if let Some(replace) = REPLACE_FILTER.get() {
        replace(EnvFilter::new(level));
    }
}

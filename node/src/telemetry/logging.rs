//! Logging setup. Log lines are written to standard error.

use std::sync::OnceLock;

use diwan_core_environment::with_current_log_targets;
use parking_lot::Mutex;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::ParseError;

pub use crate::settings::Format;

type ReplaceFilter = Box<dyn Fn(EnvFilter) + Send + Sync>;

/// Callback that replaces the active log filter.
static REPLACE_FILTER: OnceLock<ReplaceFilter> = OnceLock::new();
/// The active log filter, as it was written.
static ACTIVE_FILTER: Mutex<String> = Mutex::new(String::new());

/// Initialises logging. The `DIWAN_LOG` environment variable takes precedence over `level`.
///
/// # Errors
///
/// Returns an error if `level` is not a valid filter.
pub fn init(level: &str, format: Format) -> Result<(), ParseError> {
    let from_environment = std::env::var("DIWAN_LOG").ok();
    let valid_override = from_environment.filter(|level| parse_filter(level).is_ok());
    let level = valid_override.as_deref().unwrap_or(level);
    let filter = parse_filter(level)?;

    let subscriber = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        // Internal errors are also printed to standard error, which would panic if it has been
        // closed.
        .log_internal_errors(false)
        .with_ansi(std::io::IsTerminal::is_terminal(&std::io::stderr()));

    // Reloading fails only during process exit.
    let replace_filter: ReplaceFilter = match format {
        Format::Text => {
            let subscriber = subscriber.with_filter_reloading();
            let handle = subscriber.reload_handle();
            subscriber.init();
            Box::new(move |filter| drop(handle.reload(filter)))
        }
        Format::Json => {
            let subscriber = subscriber
                .json()
                .flatten_event(true)
                .with_filter_reloading();
            let handle = subscriber.reload_handle();
            subscriber.init();
            Box::new(move |filter| drop(handle.reload(filter)))
        }
    };

    // Only the first call takes effect, as with the subscriber.
    let _ = REPLACE_FILTER.set(replace_filter);
    level.clone_into(&mut ACTIVE_FILTER.lock());
    Ok(())
}

fn parse_filter(level: &str) -> Result<EnvFilter, ParseError> {
    EnvFilter::try_new(with_current_log_targets(level))
}

/// Returns the active log filter.
pub(crate) fn active_filter() -> String {
    ACTIVE_FILTER.lock().clone()
}

/// Changes the log filter, overriding `DIWAN_LOG`.
///
/// # Errors
///
/// Returns an error if `level` is not a valid filter. The active filter is then kept.
pub fn change_filter(level: &str) -> Result<(), ParseError> {
    let filter = parse_filter(level)?;
    if let Some(replace) = REPLACE_FILTER.get() {
        // The lock keeps the text and the filter consistent under concurrent changes.
        let mut active = ACTIVE_FILTER.lock();
        replace(filter);
        level.clone_into(&mut active);
    }
    Ok(())
}

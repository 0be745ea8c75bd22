//! Logging to standard error, with levels that can be changed at run time. If the application has
//! installed its own `tracing` subscriber, that subscriber is kept.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use diwan_app_trace::TracingLayer;
use parking_lot::{Mutex, MutexGuard};
use tracing_subscriber::filter::ParseError;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, reload};

use crate::settings::Format;

/// Name of the root logger in SOFABoot and Spring. Its level applies to all targets that have no
/// level of their own.
pub const ROOT: &str = "ROOT";
const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];

type ApplyFilter = Arc<dyn Fn(EnvFilter) -> Result<(), reload::Error> + Send + Sync>;

/// A part of a level specification, such as `shop=loud`, that does not name a level.
#[derive(Debug)]
struct InvalidLevel {
    part: String,
}

impl fmt::Display for InvalidLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "invalid log level `{}`: expected {}, or TARGET=LEVEL",
            self.part,
            LEVELS.join(", ")
        )
    }
}

impl std::error::Error for InvalidLevel {}

/// Handle for reading and changing the current log levels. Cheap to clone.
#[derive(Clone)]
pub struct Levels {
    /// Log level of each target.
    levels: Arc<Mutex<BTreeMap<String, String>>>,
    apply: ApplyFilter,
}

impl fmt::Debug for Levels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Levels").field(&self.all()).finish()
    }
}

/// Installs the log subscriber. `RUST_LOG` takes precedence over `level`. Returns `None` if the
/// application has already installed a subscriber.
///
/// # Errors
///
/// Fails if `level` or `RUST_LOG` is invalid.
pub fn init(level: &str, format: Format) -> Result<Option<Levels>, String> {
    let set = std::env::var("RUST_LOG").unwrap_or_default();
    let levels = if set.is_empty() {
        parse_levels(level).map_err(|reason| format!("log.level: {reason}"))?
    } else {
        parse_levels(&expand_bare_targets(&set)).map_err(|reason| format!("RUST_LOG: {reason}"))?
    };

    let filter = build_filter(&levels).map_err(|error| error.to_string())?;

    // A macro is needed because the text and JSON subscribers have different types.
    macro_rules! install {
        ($lines:expr) => {{
            let lines = $lines
                .with_writer(std::io::stderr)
                .log_internal_errors(false)
                .with_env_filter(filter)
                .with_filter_reloading();
            let handle = lines.reload_handle();
            let apply = move |filter| handle.reload(filter);
            let installed = lines.finish().with(TracingLayer).try_init();
            (Arc::new(apply) as ApplyFilter, installed)
        }};
    }

    let lines = tracing_subscriber::fmt();
    let (apply, installed) = match format {
        Format::Text => {
            let colours = std::io::IsTerminal::is_terminal(&std::io::stderr());
            install!(lines.with_ansi(colours))
        }
        Format::Json => install!(lines.json().flatten_event(true)),
    };

    let levels = Arc::new(Mutex::new(levels));
    Ok(installed.ok().map(|()| Levels { levels, apply }))
}

/// Expands each bare target to `target=trace`, which is its meaning in `RUST_LOG`.
fn expand_bare_targets(text: &str) -> String {
    let parts = text.split(',').map(str::trim).map(|part| {
        let is_level = LEVELS.contains(&&*part.to_lowercase());
        if part.is_empty() || is_level || part.contains('=') {
            part.to_owned()
        } else {
            format!("{part}=trace")
        }
    });
    parts.collect::<Vec<String>>().join(",")
}

/// Parses a level specification such as `info,shop=debug`.
fn parse_levels(text: &str) -> Result<BTreeMap<String, String>, InvalidLevel> {
    let mut levels = BTreeMap::from([(ROOT.to_owned(), "error".to_owned())]);
    for part in text
        .split(',')
        .map(str::trim)
        .filter(|part| !part.is_empty())
    {
        let (target, level) = part.split_once('=').unwrap_or((ROOT, part));
        let level = level.to_lowercase();
        if !LEVELS.contains(&&*level) {
            return Err(InvalidLevel {
                part: part.to_owned(),
            });
        }
        levels.insert(target.to_owned(), level);
    }
    Ok(levels)
}

fn build_filter(levels: &BTreeMap<String, String>) -> Result<EnvFilter, ParseError> {
    let parts = levels.iter().map(|(target, level)| match target.as_str() {
        ROOT => level.clone(),
        target => format!("{target}={level}"),
    });
    let text = parts.collect::<Vec<String>>().join(",");
    EnvFilter::try_new(diwan_core_environment::with_current_log_targets(&text))
}

impl Levels {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        self.levels.lock()
    }

    /// Returns the level of each target. The [`ROOT`] entry applies to all other targets.
    pub fn all(&self) -> BTreeMap<String, String> {
        self.lock().clone()
    }

    /// Sets the log level of a target such as `shop::db`. `None` removes the target's level.
    ///
    /// # Errors
    ///
    /// Fails if the level or the target is invalid, or on an attempt to remove the root level.
    pub fn set(&self, target: &str, level: Option<&str>) -> Result<(), String> {
        let is_plain =
            |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b':' | b'-');
        if target.is_empty() || target.len() > 200 || !target.bytes().all(is_plain) {
            return Err(
                "invalid log target: expected a crate or module path, such as shop::db".to_owned(),
            );
        }

        // The name of the root logger is case-insensitive, as in Spring.
        let target = if target.eq_ignore_ascii_case(ROOT) {
            ROOT
        } else {
            target
        };

        let mut levels = self.lock();
        let mut changed = levels.clone();
        match level {
            Some(level) => {
                let mut parsed = parse_levels(&format!("{target}={level}"))
                    .map_err(|error| error.to_string())?;
                parsed.retain(|key, _| key == target);
                changed.extend(parsed);
            }
            None => drop(changed.remove(target).filter(|_| target != ROOT)),
        }

        if level.is_none() && target == ROOT {
            return Err("the root log level can be changed but not removed".to_owned());
        }

        let filter = build_filter(&changed).map_err(|error| error.to_string())?;
        (self.apply)(filter).map_err(|error| error.to_string())?;
        *levels = changed;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_can_be_changed_per_target() {
        let applied = Arc::new(Mutex::new(String::new()));
        let seen = applied.clone();
        let levels = Levels {
            levels: Arc::new(Mutex::new(parse_levels("info,shop=debug").unwrap())),
            apply: Arc::new(move |filter| {
                *seen.lock() = filter.to_string();
                Ok(())
            }),
        };

        levels.set("shop::db", Some("TRACE")).unwrap();
        let text = applied.lock().clone();
        assert!(
            text.contains("shop::db=trace") && text.contains("info"),
            "{text}"
        );

        levels.set("shop::db", None).unwrap();
        assert_eq!(levels.all().len(), 2);

        for (target, level) in [
            ("shop", Some("loud")),
            ("a,b=trace", Some("info")),
            (ROOT, None),
        ] {
            levels.set(target, level).unwrap_err();
        }
        assert!(parse_levels("loud").is_err());
    }
}

//! The settings in the `Extensions` of a definition that apply to a whole saga.

use serde_json::Value;

use super::WarningKind;
use super::attributes::Warnings;
use super::location::Path;
use super::machine::Machine;

const TIMEOUT_KEY: &str = "saga_timeout_ms";
const PLAIN_PARAMETERS_KEY: &str = "plain_parameters";

impl Machine {
    /// Returns the timeout of the definition's sagas in milliseconds, if it sets one.
    #[must_use]
    pub fn timeout_ms(&self) -> Option<u64> {
        self.extension(TIMEOUT_KEY)?.as_u64().filter(|ms| *ms > 0)
    }

    /// Returns whether the start parameters are plain data, in which no key selects a Java type.
    #[must_use]
    pub fn has_plain_parameters(&self) -> bool {
        self.extension(PLAIN_PARAMETERS_KEY) == Some(&Value::Bool(true))
    }

    fn extension(&self, key: &str) -> Option<&Value> {
        self.extensions.as_ref()?.get(key)
    }
}

/// Warns about invalid settings. They are not errors, because earlier releases accept any
/// extension.
pub(super) fn warn_about_invalid_settings(machine: &Machine, warnings: &mut Warnings) {
    let mut warn = |key, message| {
        let path = Path::root().key("Extensions").key(key);
        warnings.push((path, WarningKind::Misleading(message)));
    };

    if machine.extension(TIMEOUT_KEY).is_some() && machine.timeout_ms().is_none() {
        let message = "the value is not a positive integer and is ignored";
        warn(TIMEOUT_KEY, message);
    }
    if machine.extension("timeout_ms").is_some() {
        let message = "a definition ignores `timeout_ms`: the saga's timeout is `saga_timeout_ms`";
        warn("timeout_ms", message);
    }
    if machine
        .extension(PLAIN_PARAMETERS_KEY)
        .is_some_and(|value| !value.is_boolean())
    {
        let message = "the value is not a boolean and is ignored";
        warn(PLAIN_PARAMETERS_KEY, message);
    }
}

//! Rules are stored as text, because a decoded JSON tree takes about twenty times as much memory.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use serde_json::value::{RawValue, to_raw_value};

/// A rule as JSON text. Cheap to clone.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RuleText(Arc<RawValue>);

impl RuleText {
    /// Decodes the text.
    pub fn to_json(&self) -> Json {
        serde_json::from_str(self.0.get()).unwrap_or_default()
    }
}

impl From<&Json> for RuleText {
    fn from(rule: &Json) -> Self {
        Self(to_raw_value(rule).unwrap_or_default().into())
    }
}

/// Compares rules as JSON, so the order of fields does not matter.
impl PartialEq for RuleText {
    fn eq(&self, other: &Self) -> bool {
        self.0.get() == other.0.get() || self.to_json() == other.to_json()
    }
}

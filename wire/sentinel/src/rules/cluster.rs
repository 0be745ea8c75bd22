//! The parts of a rule that both an application and the token server read.
//!
//! Sources: `alibaba/Sentinel:sentinel-core/.../flow/ClusterFlowConfig.java`, `FlowRuleUtil.java`,
//! and `sentinel-extension/sentinel-parameter-flow-control/.../ParamFlowItem.java`.

use serde_json::Value as Json;

use super::{Fields, RuleError};

const FLOW_ID: &str = "clusterConfig.flowId";
const THRESHOLD_TYPE: &str = "clusterConfig.thresholdType";
const FALLBACK: &str = "clusterConfig.fallbackToLocalWhenFail";
const WINDOW: &str = "clusterConfig.windowIntervalMs";
const SAMPLES: &str = "clusterConfig.sampleCount";
const ITEMS: &str = "paramFlowItemList";
const WINDOW_MS_MAX: u32 = 3_600_000;
const SAMPLES_MAX: u32 = 1_000;

/// The `clusterConfig` of a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterConfig {
    /// ID by which clients request the rule's tokens.
    pub flow_id: i64,
    /// Whether the threshold is multiplied by the number of clients.
    pub is_per_client: bool,
    /// Whether a client enforces a flow rule by itself while it gets no decision.
    pub falls_back: bool,
    /// Length of the sliding window, in milliseconds.
    pub window_ms: u32,
    /// Number of buckets in the window.
    pub samples: u32,
}

impl ClusterConfig {
    /// Reads the settings of a cluster rule. Fails if the rule has no valid flow ID or window.
    ///
    /// Other invalid fields get their defaults, because earlier releases stored such rules.
    /// [`find_rule_errors`](super::mistakes) reports them.
    pub fn read(rule: &Fields<'_>) -> Result<Self, RuleError> {
        let config = rule
            .object("clusterConfig")?
            .ok_or_else(|| rule.missing(FLOW_ID))?;
        let flow_id = config
            .long(FLOW_ID)?
            .filter(|id| *id > 0)
            .ok_or_else(|| rule.error(FLOW_ID, "must be a positive integer"))?;

        let bounded_field = |field, default, max| match config.positive_integer(field, default)? {
            number if number <= max => Ok(number),
            _ => Err(rule.error(field, format!("must be between 1 and {max}"))),
        };
        let window_ms = bounded_field(WINDOW, 1_000, WINDOW_MS_MAX)?;
        let samples = bounded_field(SAMPLES, 10, SAMPLES_MAX)?;
        if !window_ms.is_multiple_of(samples) {
            return Err(rule.error(SAMPLES, "must divide windowIntervalMs evenly"));
        }

        Ok(Self {
            flow_id,
            is_per_client: config.long(THRESHOLD_TYPE) != Ok(Some(1)),
            falls_back: Self::falls_back(rule),
            window_ms,
            samples,
        })
    }

    /// Reads only `fallbackToLocalWhenFail`, which also applies if the other settings are invalid.
    pub fn falls_back(rule: &Fields<'_>) -> bool {
        let config = rule.object("clusterConfig").ok().flatten();
        config.is_none_or(|config| config.flag(FALLBACK, true) != Ok(false))
    }

    /// Like [`Self::read`], but rejects every invalid field.
    pub(super) fn validate(rule: &Fields<'_>) -> Result<(), RuleError> {
        Self::read(rule)?;
        if let Some(config) = rule.object("clusterConfig")? {
            config.enum_constant(THRESHOLD_TYPE, 0, 1)?;
            config.flag(FALLBACK, true)?;
        }
        Ok(())
    }
}

/// An argument value with a threshold of its own, from `paramFlowItemList`.
#[derive(Clone, Debug, PartialEq)]
pub struct ParamItem {
    /// The value as a string.
    pub object: String,
    /// Name of the value's Java class or primitive type.
    pub class: String,
    /// Threshold for this value.
    pub count: f64,
}

impl ParamItem {
    /// Reads the items of a rule. Sentinel skips an invalid item, so each has its own result.
    pub fn read_all<'a>(rule: &Fields<'a>) -> impl Iterator<Item = Result<Self, RuleError>> {
        let items = rule.get(ITEMS).and_then(Json::as_array);
        items.into_iter().flatten().map(|item| {
            Self::read(item).ok_or_else(|| {
                let reason = format!(
                    "invalid item {item}: expected an object that matches its classType, and a \
                     non-negative count"
                );
                rule.error(ITEMS, reason)
            })
        })
    }

    fn read(item: &Json) -> Option<Self> {
        let object = match &item["object"] {
            Json::String(text) => text.clone(),
            other => other.to_string(),
        };

        let class = item["classType"].as_str().unwrap_or("");
        let count = super::fields::as_number(&item["count"]).filter(|count| *count >= 0.0)?;
        crate::encode_argument(&object, class)?;
        (class != "char" || !object.is_empty()).then(|| Self {
            object,
            class: class.to_owned(),
            count,
        })
    }
}

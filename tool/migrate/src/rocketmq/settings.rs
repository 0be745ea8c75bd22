//! The broker settings that change retention or delivery, and their comparison with the target's.
//!
//! Sources:
//! apache/rocketmq:common/src/main/java/org/apache/rocketmq/common/BrokerConfig.java,
//! apache/rocketmq:store/src/main/java/org/apache/rocketmq/store/config/MessageStoreConfig.java

use std::collections::{BTreeMap, BTreeSet};

use crate::report::{Finding, State};

pub(super) const DELAY_LEVELS: &str = "messageDelayLevel";
const RETENTION_HOURS: &str = "fileReservedTime";
const KIND: &str = "setting";

/// The settings of a broker under RocketMQ's names. Diwan also reports its own in this form.
pub(super) type Settings = BTreeMap<String, String>;

/// Settings with the key of their equivalent in Diwan's configuration.
const CONFIGURABLE_SETTINGS: [(&str, &str); 5] = [
    (RETENTION_HOURS, "mq.keep_hours"),
    ("diskMaxUsedSpaceRatio", "mq.disk_percent"),
    ("autoCreateTopicEnable", "mq.create_topics"),
    ("transactionTimeOut", "mq.transaction_check_after_ms"),
    ("transactionCheckInterval", "mq.transaction_check_every_ms"),
];

/// Settings without an equivalent, with the value that describes a broker that does not report
/// them.
const FIXED_SETTINGS: [(&str, &str); 18] = [
    ("transactionCheckMax", "15"),
    ("rejectTransactionMessage", "false"),
    ("autoCreateSubscriptionGroup", "true"),
    ("defaultTopicQueueNums", "8"),
    ("cleanFileForciblyEnable", "true"),
    ("messageStorePlugIn", ""),
    ("enableLmq", "false"),
    ("enableMultiDispatch", "false"),
    ("disableConsumeIfConsumerReadSlowly", "false"),
    ("rejectPullConsumerEnable", "false"),
    ("filterSupportRetry", "false"),
    ("defaultMessageRequestMode", "PULL"),
    ("defaultPopShareQueueNum", "-1"),
    ("serverLoadBalancerEnable", "true"),
    ("enablePopMessageThreshold", "false"),
    ("popResponseReturnActualRetryTopic", "false"),
    ("timerStopEnqueue", "false"),
    ("timerStopDequeue", "false"),
];

/// Limits and features. They matter only if the target allows less than the source.
const CAPABILITIES: [&str; 4] = [
    "maxMessageSize",
    "enablePropertyFilter",
    "timerWheelEnable",
    "recallMessageEnable",
];

pub(super) fn retention_hours(settings: &Settings) -> u64 {
    let hours = settings.get(RETENTION_HOURS);
    hours.and_then(|hours| hours.parse().ok()).unwrap_or(0)
}

/// The settings of a target broker.
pub(super) struct TargetSettings<'a> {
    pub(super) settings: &'a Settings,
    pub(super) is_diwan: bool,
}

impl TargetSettings<'_> {
    /// Returns a finding for each setting of `source` with which the target behaves differently.
    pub(super) fn compare(&self, source: &Settings) -> BTreeSet<Finding> {
        let findings = source.iter().filter_map(|(name, wanted)| {
            let state = self.compare_setting(name, wanted)?;
            Some(Finding::new(KIND, name, state))
        });
        findings.collect()
    }

    /// Compares one setting of the source with the target. Returns `None` if the difference, if
    /// any, does not matter.
    fn compare_setting(&self, name: &str, source_value: &str) -> Option<State> {
        let target_value = self.settings.get(name).map(String::as_str);
        let key_on_target = |diwan_key| if self.is_diwan { diwan_key } else { name };
        let find_in = |table: &[(&str, &'static str)]| {
            let entry = table.iter().find(|(setting, _)| *setting == name);
            entry.map(|(_, value)| *value)
        };

        // Other delays would deliver messages early or late, so this difference is an error.
        if name == DELAY_LEVELS {
            let key = key_on_target("mq.delay_levels");
            let differs = delays_s(source_value) != delays_s(target_value.unwrap_or_default());
            return differs
                .then(|| State::Failed(format!("set {key} = {source_value:?} on the target")));
        }

        let description = if let Some(diwan_key) = find_in(&CONFIGURABLE_SETTINGS) {
            let actual = target_value.filter(|actual| *actual != source_value)?;
            let key = key_on_target(diwan_key);
            let is_set_on_topics = self.is_diwan
                && name == RETENTION_HOURS
                && permissiveness(source_value) > permissiveness(actual);
            let scope = if is_set_on_topics {
                " for dead letters and new topics"
            } else {
                ""
            };
            format!("{source_value}{scope}; the target has {actual}; set {key} = {source_value}")
        // The target cannot change these settings.
        } else if let Some(default) = find_in(&FIXED_SETTINGS) {
            match target_value.unwrap_or(default) {
                actual if actual == source_value => return None,
                "" => source_value.to_owned(),
                actual => format!("{source_value}; the target has {actual}"),
            }
        } else {
            // Any other setting matters only if it is a capability that the target has less of.
            let actual = target_value.unwrap_or("false");
            if !CAPABILITIES.contains(&name)
                || permissiveness(source_value) <= permissiveness(actual)
            {
                return None;
            }
            format!("{source_value}; the target has {actual}")
        };

        Some(State::Omitted(description))
    }
}

/// Converts a limit or a boolean to a number that is larger if the value allows more.
fn permissiveness(value: &str) -> u64 {
    value.parse().unwrap_or(u64::from(value == "true"))
}

/// Returns the delay of each level in seconds, or `None` for a malformed level. Diwan reports each
/// delay in its largest unit, so equal tables may be spelled differently.
fn delays_s(levels: &str) -> Vec<Option<u64>> {
    const UNITS: [(char, u64); 4] = [('s', 1), ('m', 60), ('h', 3_600), ('d', 86_400)];
    let delay_s = |level: &str| {
        UNITS.iter().find_map(|(unit, unit_s)| {
            let number: u32 = level.strip_suffix(*unit)?.parse().ok()?;
            Some(u64::from(number) * unit_s)
        })
    };
    levels.split_whitespace().map(delay_s).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_levels_are_compared_by_duration() {
        assert_eq!(delays_s("1s  60s 24h"), delays_s("1s 1m 1d"));
        assert_ne!(delays_s("1s 1m"), delays_s("1s 1h"));
        assert_ne!(delays_s("1s"), delays_s("1s 1"));
    }

    #[test]
    fn only_settings_that_change_behaviour_are_reported() {
        for (name, wanted, actual, is_reported) in [
            ("fileReservedTime", "72", Some("72"), false),
            ("fileReservedTime", "48", Some("72"), true),
            ("transactionCheckMax", "1000", Some("15"), true),
            ("enableLmq", "false", None, false),
            ("enableLmq", "true", None, true),
            ("messageStorePlugIn", "", None, false),
            ("messageStorePlugIn", "TieredMessageStore", None, true),
            ("maxMessageSize", "65536", Some("4194304"), false),
            ("maxMessageSize", "16777216", Some("4194304"), true),
            ("enablePropertyFilter", "false", Some("true"), false),
            ("timerWheelEnable", "true", None, true),
            ("listenPort", "10912", Some("10911"), false),
        ] {
            let settings = Settings::from_iter(actual.map(|value| (name.into(), value.into())));
            let target = TargetSettings {
                settings: &settings,
                is_diwan: true,
            };

            let state = target.compare_setting(name, wanted);
            assert_eq!(state.is_some(), is_reported, "{name}={wanted}");
        }
    }
}

//! The retention settings in effect. Any node deletes messages for all, so each one uses the values
//! that keep the most data among the members.

use diwan_service_role::ClusterView;

use crate::state::{RetentionRule, UnusedRule};

#[derive(Clone, Copy, Debug)]
pub(super) struct RetentionPolicy {
    pub(super) rule: RetentionRule,
    /// Disk usage above which consumed messages are deleted early.
    pub(super) disk_percent: u64,
    /// The time after which an unused subscription stops keeping messages, if it ever does.
    pub(super) release_after_ms: Option<u64>,
}

impl RetentionPolicy {
    pub(super) fn unused_rule(self, includes_offline_groups: bool) -> Option<UnusedRule> {
        self.release_after_ms.map(|after_ms| UnusedRule {
            after_ms,
            includes_offline_groups,
        })
    }

    /// Returns `None` if the settings of a member are unknown.
    pub(super) fn from_members(members: &[String], view: &ClusterView) -> Option<Self> {
        let largest = |key| view.setting_values::<u64>(members, key)?.into_iter().max();
        let switches = |key| view.setting_values::<bool>(members, key);

        // Members of earlier releases do not have these settings.
        let releases = switches("mq.release_unused_subscriptions");
        let release_after_hours = largest("mq.unused_subscription_hours")
            .filter(|_| releases.is_some_and(|values| !values.contains(&false)));

        Some(Self {
            release_after_ms: release_after_hours.map(|hours| hours.saturating_mul(3_600_000)),
            rule: RetentionRule {
                keep_ms: largest("mq.keep_hours")?.saturating_mul(3_600_000),
                even_unconsumed: !switches("mq.drop_unconsumed")?.contains(&false),
                keeps_unread: switches("mq.keep_unread")?.contains(&true),
            },
            disk_percent: largest("mq.disk_percent")?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policy_uses_the_member_settings_that_keep_the_most_data() {
        let node = |name: &str, values: [&str; 4]| {
            let keys = [
                "keep_hours",
                "drop_unconsumed",
                "keep_unread",
                "disk_percent",
            ];
            let keys = keys.map(|key| format!("mq.{key}")).into_iter();
            (
                name.to_owned(),
                keys.zip(values.map(str::to_owned)).collect(),
            )
        };
        let view = ClusterView::default();
        view.set_settings(
            [
                node("a", ["2160", "true", "false", "75"]),
                node("b", ["72", "false", "true", "90"]),
            ]
            .into(),
        );
        let members = ["a", "b", "unknown"].map(str::to_owned);

        let policy = RetentionPolicy::from_members(&members[..2], &view).unwrap();
        assert_eq!(policy.rule.keep_ms, 2160 * 3_600_000);
        assert!(!policy.rule.even_unconsumed && policy.rule.keeps_unread);
        assert_eq!(policy.disk_percent, 90);
        assert_eq!(policy.release_after_ms, None);

        assert!(RetentionPolicy::from_members(&members, &view).is_none());
    }
}

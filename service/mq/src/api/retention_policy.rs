//! The retention settings in effect. Any node deletes messages for all, so each one uses the values
//! that keep the most data among the members.

use diwan_service_role::ClusterView;

use crate::state::RetentionRule;

#[derive(Clone, Copy, Debug)]
pub(super) struct RetentionPolicy {
    pub(super) rule: RetentionRule,
    /// Disk usage above which consumed messages are deleted early.
    pub(super) disk_percent: u64,
}

impl RetentionPolicy {
    /// Returns `None` if the settings of a member are unknown.
    pub(super) fn from_members(members: &[String], view: &ClusterView) -> Option<Self> {
        let largest = |key| view.setting_values::<u64>(members, key)?.into_iter().max();
        let switches = |key| view.setting_values::<bool>(members, key);

        Some(Self {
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

        assert!(RetentionPolicy::from_members(&members, &view).is_none());
    }
}

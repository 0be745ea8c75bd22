//! Applies the settings for remembered sagas to the logs, and reports a shortened period.

use std::time::Duration;

use diwan_service_role::Node;

use super::GROUPS;
use crate::engine::RememberLimits;
use crate::host::Hosts;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps the limits in each log equal to those that the settings of its members give.
pub(super) async fn apply_remember_limits(hosts: Hosts, node: Node) {
    loop {
        for (host, group) in hosts.iter().zip(GROUPS) {
            let members = node.cluster.members(group).await;
            let stored = host.shared().lock().remember_status().limits;
            if let Some(limits) = largest_limits(&node, &members).filter(|limits| *limits != stored)
                && let Err(error) = host.remember(limits).await
            {
                tracing::debug!(group, %error, "cannot store the limits on remembered sagas yet");
            }
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Returns the largest limits among the members, so that one wrong setting forgets nothing. Returns
/// `None` until all members have reported theirs.
fn largest_limits(node: &Node, members: &[String]) -> Option<RememberLimits> {
    let view = &node.view;
    let periods = view.setting_values::<String>(members, "saga.remember_ms")?;
    let archive_hours = view.setting_values::<u64>(members, "archive.keep_hours")?;
    let counts = view.setting_values::<u64>(members, "saga.remember_max")?;

    let periods_ms = periods.iter().zip(archive_hours).map(|(period, hours)| {
        // A period that is not set follows the archive.
        period.parse().unwrap_or(hours.saturating_mul(3_600_000))
    });
    Some(RememberLimits::new(
        periods_ms.max()?,
        counts.into_iter().max()?,
    ))
}

/// Describes the shortest period for which a log remembers sagas, if their number limits it.
pub(super) fn describe_shortened_period(hosts: &Hosts) -> Option<String> {
    let statuses = hosts
        .iter()
        .map(|host| host.shared().lock().remember_status());
    let (actual_ms, limits) = statuses
        .filter_map(|status| Some((status.shortened_ms?, status.limits)))
        .min_by_key(|(actual_ms, _)| *actual_ms)?;

    let hours = |ms: u64| ms as f64 / 3_600_000.0;
    Some(format!(
        "the IDs and business keys of finished sagas are remembered for {:.1} h instead of {:.1} h, \
         so a start that is repeated later runs again: raise saga.remember_max (now {}), or lower \
         saga.remember_ms",
        hours(actual_ms),
        hours(limits.period_ms),
        limits.count_max,
    ))
}

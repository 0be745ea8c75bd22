//! The metrics of configurations.

use diwan_auth::Principal;
use diwan_metrics::Readings;

use crate::api::Configuration;

pub(crate) fn read(configuration: &Configuration, readings: &Readings) {
    let caller = Principal::unrestricted();
    let items = configuration
        .scan(&caller)
        .filter(|(_, item)| item.live.is_some());
    let (items, revision) = (items.count(), configuration.revision());
    let figures = [
        ("items", "Configurations that have a value", items as u64),
        (
            "changes_total",
            "Changes of configurations since the first one",
            revision,
        ),
        (
            "clients",
            "Clients that watch configurations at this node",
            configuration.watchers().count() as u64,
        ),
    ];
    readings.add_all("diwan_config_", figures);
    for (why, count) in configuration.refusals().snapshot() {
        readings.add(
            "diwan_config_refused_total",
            "What clients were refused, and why",
            &[("why", why)],
            count as f64,
        );
    }
}

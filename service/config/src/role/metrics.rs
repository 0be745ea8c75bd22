//! Metrics of the configuration service.

use diwan_core_auth::Principal;
use diwan_core_metrics::Readings;

use crate::api::Configuration;

pub(crate) fn collect_metrics(configuration: &Configuration, readings: &Readings) {
    let caller = Principal::unrestricted();
    let items = configuration
        .scan(&caller)
        .filter(|(_, item)| item.live.is_some());
    let items = items.count();
    let revision = configuration.revision();

    let metrics = [
        (
            "items",
            "Number of configurations that have a live value",
            items as u64,
        ),
        (
            "changes_total",
            "Total number of configuration changes",
            revision,
        ),
        (
            "clients",
            "Number of clients that watch configurations on this node",
            configuration.watchers().count() as u64,
        ),
        (
            "unreadable_secrets",
            "Number of secrets whose key this node lacks",
            configuration.unreadable_secret_count() as u64,
        ),
    ];
    readings.add_all("diwan_config_", metrics);

    for (reason, count) in configuration.rejections().snapshot() {
        readings.add(
            "diwan_config_refused_total",
            "Rejected configuration client requests, by reason",
            &[("why", reason)],
            count as f64,
        );
    }
}

//! Decides from the settings whether a node has logins, and reports their metrics.

use diwan_metrics::Readings;
use diwan_role::RoleDescriptor;

use super::settings::Settings;
use super::transport::is_set;

/// Returns true if an enabled role has one of its `keys` set.
fn any_set(settings: &Settings, keys: fn(&RoleDescriptor) -> &[&str]) -> bool {
    let mut enabled = settings.roles.iter().filter(|(_, config)| config.is_some());
    enabled.any(|(role, _)| {
        keys(role)
            .iter()
            .any(|key| is_set(&settings.table, &format!("{}.{key}", role.name)))
    })
}

/// Returns true if any port of the node requires a user or an access key.
pub(crate) fn is_configured(settings: &Settings) -> bool {
    needs_users(settings) || any_set(settings, |role| role.own_logins)
}

/// Returns true if any port of the node requires a user, an access key or a shared secret.
pub(crate) fn has_credentials(settings: &Settings) -> bool {
    is_configured(settings) || any_set(settings, |role| role.secrets)
}

/// Returns true if the node needs the `config` log for its users, even with `--no-config`.
pub(crate) fn needs_users(settings: &Settings) -> bool {
    is_set(&settings.table, "console.listen") || any_set(settings, |role| role.shared_logins)
}

pub(crate) fn read_metrics(readings: &Readings) {
    readings.add(
        "diwan_logins_refused_total",
        "Logins with a wrong name or password, on all ports",
        &[],
        diwan_auth::rejected_logins() as f64,
    );
    for (reason, count) in diwan_auth::rejected_tokens() {
        readings.add(
            "diwan_tokens_rejected_total",
            "Requests with an invalid, expired, revoked or oversized token, on all ports",
            &[("reason", reason)],
            count as f64,
        );
    }
}

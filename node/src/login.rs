//! Decides from the settings whether a node has logins, and reports their metrics.

use diwan_metrics::Readings;
use toml::Value;

use super::settings::Settings;

/// Settings with which a port accepts the users of the `config` log.
const SHARED_USERS: [(&str, &str); 8] = [
    ("config", "login"),
    ("console", "listen"),
    ("job", "login"),
    ("mq", "login"),
    ("observe", "login"),
    ("registry", "access_keys_file"),
    ("saga", "login"),
    ("tx", "login"),
];

/// Settings with which a port has credentials of its own.
const OWN_CREDENTIALS: [(&str, &str); 3] = [
    ("mq", "users_file"),
    ("saga", "users_file"),
    ("tx", "users_file"),
];

fn is_set(settings: &Settings, (table, key): (&str, &str)) -> bool {
    let mut roles = settings.roles.iter();
    let is_off = roles.any(|(role, config)| role.name == table && config.is_none());
    let value = settings.table.get(table).and_then(|table| table.get(key));
    !is_off && !matches!(value, None | Some(Value::Boolean(false)))
}

/// Returns true if any port of the node requires a user or an access key.
pub(crate) fn is_configured(settings: &Settings) -> bool {
    let mut keys = SHARED_USERS.into_iter().chain(OWN_CREDENTIALS);
    keys.any(|key| is_set(settings, key))
}

/// Returns true if the node needs the `config` log for its users, even with `--no-config`.
pub(crate) fn needs_users(settings: &Settings) -> bool {
    SHARED_USERS.into_iter().any(|key| is_set(settings, key))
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

//! Metrics of rejected logins and tokens.

use diwan_core_metrics::Readings;

pub(crate) fn read_login_metrics(readings: &Readings) {
    readings.add(
        "diwan_logins_refused_total",
        "Logins with a wrong name or password, on all ports",
        &[],
        diwan_core_auth::rejected_logins() as f64,
    );
    for (reason, count) in diwan_core_auth::rejected_tokens() {
        readings.add(
            "diwan_tokens_rejected_total",
            "Requests with an invalid, expired, revoked or oversized token, on all ports",
            &[("reason", reason)],
            count as f64,
        );
    }
}

//! The settings and metrics of sharing name servers with other broker groups.

use std::sync::Arc;
use std::time::Duration;

use diwan_core_auth::AllowList;
use diwan_core_cold::ColdSort as _;
use diwan_core_metrics::Readings;
use diwan_service_role::secrets::read_password_file;
use diwan_service_role::settings::{ConfigError, check_in_range};
use diwan_wire_rocketmq::check_topic;

use super::Config;
use crate::api::{Federation, MessageLog};

/// Maximum length of the cluster name and the broker name. Names of system topics contain them.
const NAME_BYTES_MAX: usize = 64;

/// Validates the settings that concern other broker groups.
pub(super) fn parse_federation_settings(table: &Config) -> Result<Federation, ConfigError> {
    check_name("mq.cluster", &table.cluster)?;
    check_name("mq.broker_name", &table.broker_name)?;
    check_in_range(
        "mq.join_read_only_ms",
        table.join_read_only_ms,
        0,
        86_400_000,
    )?;

    let mut register_with = table.register_with.clone();
    register_with.cold_sort();
    register_with.dedup();
    if let Some(address) = register_with.iter().find(|address| !is_address(address)) {
        return Err(ConfigError(format!(
            "mq.register_with: invalid address {address:?}; write each name server as HOST:PORT"
        )));
    }

    let keys = read_password_file("mq.register_key_file", table.register_key_file.as_deref())?;
    if keys.0.len() > 1 {
        let message =
            "mq.register_key_file: the file must have one line, with a key and its secret";
        return Err(ConfigError(message.to_owned()));
    }

    let accept_from = AllowList::parse(&table.accept_brokers_from)
        .map_err(|error| ConfigError(format!("mq.accept_brokers_from: {error}")))?;
    let has_keys = table.login || table.users_file.is_some();
    if table.accept_brokers && accept_from.is_empty() && !has_keys {
        let message = "mq.accept_brokers = true: a registered broker receives clients' messages; list \
                   the brokers' networks in mq.accept_brokers_from, or set mq.login = true and \
                   give them an admin access key";
        return Err(ConfigError(message.to_owned()));
    }

    Ok(Federation {
        register_with,
        access_key: keys.0.into_iter().next(),
        join_read_only: Duration::from_millis(table.join_read_only_ms),
        accepts_brokers: table.accept_brokers,
        accept_from,
        is_draining: table.drain,
        shared: Arc::default(),
    })
}

fn check_name(key: &str, name: &str) -> Result<(), ConfigError> {
    if name.len() > NAME_BYTES_MAX || name.contains(['%', '|']) || check_topic(name).is_err() {
        return Err(ConfigError(format!(
            "{key} = {name:?}: use 1 to {NAME_BYTES_MAX} letters, digits, _ and -"
        )));
    }
    Ok(())
}

fn is_address(address: &str) -> bool {
    address.rsplit_once(':').is_some_and(|(host, port)| {
        !host.is_empty() && !host.contains([';', ',', ' ', '/']) && port.parse::<u16>().is_ok()
    })
}

pub(super) fn collect_federation_metrics(logs: &[MessageLog], readings: &Readings) {
    let Some(federation) = logs.first().map(MessageLog::federation) else {
        return;
    };

    let gauges = [
        (
            "diwan_mq_registered_brokers",
            "Addresses of other brokers that are registered with this node's name server",
            federation.broker_count() as u64,
        ),
        (
            "diwan_mq_joined_name_servers",
            "Name servers of mq.register_with that have accepted this node's last registration",
            federation.joined_count(logs.len()) as u64,
        ),
    ];
    readings.add_all("", gauges);

    for (reason, count) in federation.rejection_counts() {
        readings.add(
            "diwan_mq_registrations_rejected_total",
            "Requests of other brokers that this node's name server has rejected",
            &[("reason", reason)],
            count as f64,
        );
    }

    for (reason, count) in federation.failure_counts() {
        readings.add(
            "diwan_mq_registration_failures_total",
            "Failed attempts of this node to register with a name server of mq.register_with",
            &[("reason", reason)],
            count as f64,
        );
    }
}

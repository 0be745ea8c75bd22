//! Reports the `server.*` keys of a migrated Seata configuration. They have no effect here, and a
//! team that relies on one must learn that.
//!
//! Source: apache/incubator-seata:script/config-center/config.txt.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use diwan_service_role::{ConfigValue, LocalConfig};

use super::Tx;

/// Minimum time between two reads of the configuration store.
const READ_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of keys that one warning names.
const NAMED_KEYS_MAX: usize = 50;

/// Logs the ignored keys now, and again whenever they change.
pub(super) fn report_ignored_keys(config: Arc<LocalConfig>, table: &Tx) {
    let undo_log_days = table.undo_log_days;
    let registry_namespace = Some(&*table.registry_namespace).filter(|name| !name.is_empty());
    let mut groups = BTreeSet::new();
    for namespace in registry_namespace.into_iter().chain(["public"]) {
        for group in ["SEATA_GROUP", &table.registry_group] {
            groups.insert((namespace.to_owned(), group.to_owned()));
        }
    }

    diwan_core_cold::spawn(async move {
        let store = config.service.wait().await;
        let mut reported = BTreeMap::new();
        loop {
            let revision = store.revision();
            for (namespace, group) in &groups {
                let warnings = describe_keys(&store.group(namespace, group), undo_log_days);
                let previous: &mut Vec<String> = reported.entry((namespace, group)).or_default();
                for warning in warnings.iter().filter(|text| !previous.contains(text)) {
                    tracing::warn!(namespace, group, "{warning}");
                }
                *previous = warnings;
            }

            tokio::time::sleep(READ_INTERVAL).await;
            store.changed_after(revision).await;
        }
    });
}

/// Returns one warning for each key that asks for other behaviour than the coordinator has, and one
/// for all remaining keys.
fn describe_keys(values: &[ConfigValue], undo_log_days: u16) -> Vec<String> {
    let mut warnings = Vec::new();
    for value in values.iter().filter(|value| has_yaml_server_keys(value)) {
        warnings.push(format!(
            "the server keys in {:?} have no effect; for logSaveDays, set tx.undo_log_days",
            value.data_id
        ));
    }

    let mut others = Vec::new();
    for (key, value) in server_keys(values) {
        match describe_difference(&key, value.trim(), undo_log_days) {
            Some(behaviour) => warnings.push(format!(
                "Seata's {key} = {:?} has no effect: {behaviour}",
                format!("{value:.40}")
            )),
            None if others.len() < NAMED_KEYS_MAX => others.push(format!("{key:.80}")),
            None => {}
        }
    }

    if !others.is_empty() {
        warnings.push(format!(
            "the transaction coordinator ignores these keys of Seata's server: {}",
            others.join(", ").escape_debug()
        ));
    }
    warnings
}

/// Finds the keys in properties files, and those that Seata's upload script stores as data IDs.
fn server_keys(values: &[ConfigValue]) -> BTreeMap<String, String> {
    let mut keys = BTreeMap::new();
    for ConfigValue { data_id, content } in values {
        if data_id.starts_with("server.") && data_id != "server.properties" {
            keys.insert(data_id.clone(), content.to_string());
        } else {
            let pairs = diwan_wire_properties::parse(content.trim_start_matches('\u{feff}'));
            for (key, value) in pairs {
                let key = key.strip_prefix("seata.").unwrap_or(&key);
                if key.starts_with("server.") && is_seata_file(data_id) {
                    keys.insert(key.to_owned(), value);
                }
            }
        }
    }
    keys
}

/// Another application's file in the group can have Spring's `server.port`.
fn is_seata_file(data_id: &str) -> bool {
    data_id.to_ascii_lowercase().contains("seata")
}

fn has_yaml_server_keys(value: &ConfigValue) -> bool {
    let mut lines = value.content.trim_start_matches('\u{feff}').lines();
    is_seata_file(&value.data_id) && lines.any(|line| line.trim_start().starts_with("server:"))
}

/// Returns what the coordinator does instead, if the key changes outcomes or limits.
fn describe_difference(key: &str, value: &str, undo_log_days: u16) -> Option<String> {
    let is_true = value.eq_ignore_ascii_case("true");
    // Seata also accepts Spring's spelling, such as `log-save-days`.
    let name = key.strip_prefix("server.")?.replace('-', "");
    let behaviour = match &*name.to_ascii_lowercase() {
        "undo.logsavedays" if value.parse() != Ok(undo_log_days) => {
            return Some(format!("set tx.undo_log_days, which is {undo_log_days}"));
        }
        "undo.logdeleteperiod" if value != "86400000" => "undo logs are deleted once a day",
        "maxcommitretrytimeout" | "maxrollbackretrytimeout" if !value.starts_with('-') => {
            "phase two is retried until it succeeds; see `diwan tx list --stuck`"
        }
        "rollbackretrytimeoutunlockenable" | "rollbackfailedunlockenable" if is_true => {
            "a transaction keeps its locks until it is repaired; see `diwan tx explain`"
        }
        "xaernotaretrytimeout" if value != "60000" => {
            "after XAER_NOTA, a rollback is retried for at least 60 s, and a commit without limit"
        }
        "applicationdatalimitcheck" if is_true => "a branch may have 1 MiB of application data",
        "enableparallelhandlebranch" if is_true => "branches are called one after the other",
        "ratelimit.enable" if is_true => "transactions are not rate limited",
        _ => return None,
    };
    Some(behaviour.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_reported_from_files_and_from_single_values() {
        let file = "\u{feff}seata.server.undo.log-save-days=30\r\nserver.maxCommitRetryTimeout=-1\r\n\
                    client.rm.lock.retryTimes=30\r\n";
        let values = [
            ("seataServer.properties", file),
            ("server.maxRollbackRetryTimeout", "5000"),
            (
                "seata.yml",
                "seata:\n  server:\n    undo:\n      log-save-days: 9\n",
            ),
            ("shop.properties", "server.port=80"),
        ];
        let values = values.map(|(data_id, content)| ConfigValue {
            data_id: data_id.into(),
            content: content.into(),
        });

        let warnings = describe_keys(&values, 7);
        let [yaml, retries, days, others] = &warnings[..] else {
            panic!("{warnings:?}");
        };
        assert!(yaml.contains("seata.yml"));
        assert!(retries.contains(r#"server.maxRollbackRetryTimeout = "5000" has no effect"#));
        assert!(days.ends_with("set tx.undo_log_days, which is 7"));
        assert!(others.ends_with("server: server.maxCommitRetryTimeout"));
    }
}

//! Moves client ports from their loopback defaults to the address in `bind` or `host`.

use std::net::{IpAddr, SocketAddr};

use toml::{Table, Value};

use super::transport::all_ports;
use crate::settings::settings_tables;

/// Adds the addresses derived from `host` to `file`. Keys that are already set take precedence.
///
/// Returns the keys of the ports that stay on loopback, each with the authentication settings that
/// it lacks.
pub(crate) fn add_host_addresses(file: &mut Table, host: IpAddr) -> Vec<(String, String)> {
    let mut kept_local = Vec::new();
    for (table, keys) in settings_tables() {
        for (key, default) in (keys.defaults)() {
            // Only settings whose default is a loopback address are ports.
            let default = default.as_str().and_then(|text| text.parse().ok());
            let Some(default) = default.filter(|addr: &SocketAddr| addr.ip().is_loopback()) else {
                continue;
            };

            let section = match table {
                "" => &mut *file,
                table => {
                    let inner = file.entry(table).or_insert_with(|| Table::new().into());
                    let Some(inner) = inner.as_table_mut() else {
                        // A value that is not a table is reported when the table is parsed.
                        continue;
                    };
                    inner
                }
            };
            if section.contains_key(&key) {
                continue;
            }

            // The admin port never leaves loopback. A port that needs authentication leaves it only
            // if one of the settings that enable authentication is set.
            if !host.is_loopback() {
                if (table, &*key) == ("", "admin") {
                    continue;
                }
                let port = all_ports().find(|port| port.key.split_once('.') == Some((table, &key)));
                let authentication_keys = port.map_or(&[][..], |port| port.leaves_loopback_with);
                let is_set = |guard: &&str| {
                    !matches!(section.get(*guard), None | Some(Value::Boolean(false)))
                };
                if !authentication_keys.is_empty() && !authentication_keys.iter().any(is_set) {
                    let authentication_keys = authentication_keys
                        .iter()
                        .map(|guard| format!("{table}.{guard}"));
                    let authentication_keys: Vec<String> = authentication_keys.collect();
                    kept_local.push((format!("{table}.{key}"), authentication_keys.join(" or ")));
                    continue;
                }
            }

            let moved = SocketAddr::new(host, default.port());
            section.insert(key, moved.to_string().into());
        }
    }

    kept_local
}

#[cfg(test)]
mod tests {
    use super::*;

    fn apply_host(text: &str, host: &str) -> (Table, Vec<(String, String)>) {
        let mut file: Table = toml::from_str(text).unwrap();
        let kept_local = add_host_addresses(&mut file, host.parse().unwrap());
        (file, kept_local)
    }

    #[test]
    fn ports_that_need_a_login_stay_on_loopback() {
        let text = "[saga]\nusers_file = 'x'\n[tx]\nlisten = '127.0.0.1:1'\n[config]\nopen = false";
        let (file, kept_local) = apply_host(text, "10.0.0.1");
        assert_eq!(file["saga"]["listen"].as_str(), Some("10.0.0.1:8792"));
        assert_eq!(file["tx"]["listen"].as_str(), Some("127.0.0.1:1"));
        assert_eq!(file["registry"]["listen"].as_str(), Some("10.0.0.1:9600"));
        assert!(!file.contains_key("admin"));

        let kept = |key: &str| kept_local.iter().find(|(kept, _)| kept == key);
        assert_eq!(kept("tx.http").unwrap().1, "tx.login or tx.users_file");
        assert_eq!(
            kept("config.nacos").unwrap().1,
            "config.login or config.open"
        );
        assert!(kept("saga.listen").is_none());
    }

    #[test]
    fn loopback_host_moves_all_ports() {
        let (file, kept_local) = apply_host("", "127.0.0.2");
        assert_eq!(file["admin"].as_str(), Some("127.0.0.2:8790"));
        assert_eq!(file["tx"]["http"].as_str(), Some("127.0.0.2:7091"));
        assert!(kept_local.is_empty());
    }
}

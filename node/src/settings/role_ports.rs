//! The addresses on which the enabled roles will listen.

use std::net::SocketAddr;

use toml::Value;

use super::Settings;
use super::help::help_text;

/// Returns the settings key, address and description of each port of the enabled roles.
pub(crate) fn enabled_role_ports(settings: &Settings) -> Vec<(String, SocketAddr, &'static str)> {
    let mut role_ports = Vec::new();
    let enabled_roles = settings.roles.iter().filter(|(_, config)| config.is_some());
    for (role, _) in enabled_roles {
        let defaults = (role.keys.defaults)();
        let set = settings.table.get(role.name).and_then(Value::as_table);
        let value = |key: &str| set.and_then(|set| set.get(key)).or(defaults.get(key));
        // `advertise` is an address for clients to connect to, not one that the node binds.
        let ports = role
            .keys
            .names
            .iter()
            .filter(|key| !key.starts_with("advertise"));
        for key in ports {
            let addr = value(key).and_then(Value::as_str).map(str::parse);
            if let Some(Ok(addr)) = addr {
                let full = format!("{}.{key}", role.name);
                role_ports.push((full, addr, help_text(role.name, key)));
            }
        }
    }
    role_ports
}

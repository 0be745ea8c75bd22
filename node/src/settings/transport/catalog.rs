//! Every port of a node: its own ports, and those of its roles.

use diwan_service_role::{PortKind, TlsSupport};

use crate::roles::ROLES;
use crate::settings::all_keys;

static NODE_PORTS: [PortKind; 4] = [
    PortKind::new("node", TlsSupport::Separate, &[&["cluster.token_file"]]),
    PortKind::new("admin", TlsSupport::Loopback, &[]),
    PortKind::new(
        "console.listen",
        TlsSupport::Separate,
        &[&["console.listen"]],
    ),
    PortKind::new(
        "probe.listen",
        TlsSupport::Full,
        &[&["probe.metrics_token_file"]],
    ),
];

pub(crate) fn all_ports() -> impl Iterator<Item = &'static PortKind> {
    NODE_PORTS
        .iter()
        .chain(ROLES.into_iter().flat_map(|role| role.ports))
}

/// Returns the setting for the port's own allow list, which overrides `security.allow`.
pub(crate) fn own_allow_key(port: &PortKind) -> Option<String> {
    let exists = all_keys().any(|key| key == (port.table(), "allow"));
    exists.then(|| format!("{}.allow", port.table()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::Settings;
    use crate::settings::enabled_role_ports;

    #[test]
    fn every_port_of_a_role_is_listed() {
        let settings = Settings::from_text(&Default::default(), "registry.mosn = '127.0.0.1:1'");
        for (key, ..) in enabled_role_ports(&settings.unwrap()) {
            assert!(all_ports().any(|port| port.key == key), "{key}");
        }
    }

    #[test]
    fn every_listed_setting_exists() {
        for port in all_ports() {
            let authentication = port.authentication.iter().copied().flatten().copied();
            for name in authentication {
                assert!(
                    all_keys().any(|key| Some(key) == name.split_once('.')),
                    "{name}"
                );
            }
        }
    }
}

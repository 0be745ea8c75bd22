//! Every port of a node, with the protection that its protocol and its stock clients support.

/// The loopback port to which a node sends its own spans. It has no setting.
pub(crate) const OWN_TRACES: &str = "observe.own_traces";

/// The TLS support of a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TlsSupport {
    /// The port has no TLS, because its clients have none.
    None,
    /// The port offers TLS, but must also accept plaintext because its stock clients have no TLS.
    Offered,
    /// The port follows all TLS settings of the `[security]` table.
    Full,
    /// The port has TLS settings of its own, and ignores the `[security]` table.
    Separate,
}

/// The fixed properties of a port.
#[derive(Debug)]
pub(crate) struct PortKind {
    /// The setting that contains the port's address.
    pub(crate) key: &'static str,
    pub(crate) tls: TlsSupport,
    /// The settings that turn authentication on. Each inner list needs one setting that is set.
    /// The outer list is empty if some of the port's requests never need a credential.
    pub(crate) authentication: &'static [&'static [&'static str]],
}

impl PortKind {
    /// Returns the table that contains the port's setting.
    pub(crate) fn table(&self) -> &'static str {
        self.key.split_once('.').map_or("", |(table, _)| table)
    }

    /// Returns the setting for the port's own allow list, which overrides `security.allow`.
    pub(crate) fn own_allow_key(&self) -> Option<&'static str> {
        let keys = ["registry.allow", "tx.allow", "quota.allow", "probe.allow"];
        keys.into_iter()
            .find(|key| key.strip_suffix(".allow") == Some(self.table()))
    }

    /// Returns true if the `[security]` table applies to the port.
    pub(crate) fn is_for_clients(&self) -> bool {
        self.tls != TlsSupport::Separate && self.key != "admin" && self.key != OWN_TRACES
    }
}

const fn port(
    key: &'static str,
    tls: TlsSupport,
    authentication: &'static [&'static [&'static str]],
) -> PortKind {
    PortKind {
        key,
        tls,
        authentication,
    }
}

const MQ_KEYS: &[&str] = &["mq.login", "mq.users_file"];
const WRITE_TOKEN: &[&str] = &["observe.write_token_file"];

#[rustfmt::skip]
pub(crate) static PORTS: [PortKind; 25] = {
    use TlsSupport::{Full, None, Offered, Separate};
    [
        port("node",                  Separate, &[&["cluster.token_file"]]),
        port("admin",                 None,     &[]),
        port("console.listen",        Separate, &[&["console.listen"]]),
        port("probe.listen",          Full,     &[&["probe.metrics_token_file"]]),
        // Access keys do not protect the registry's ports, because subscribers never sign.
        port("registry.listen",       None,     &[]),
        port("registry.session_http", Offered,  &[]),
        port("registry.meta_http",    Full,     &[]),
        port("registry.mosn",         Offered,  &[]),
        port("tx.listen",             None,     &[]),
        port("tx.http",               Full,     &[&["tx.login", "tx.users_file"]]),
        port("saga.listen",           Full,     &[&["saga.login", "saga.users_file"]]),
        port("config.nacos",          Full,     &[&["config.login"]]),
        port("config.apollo",         Full,     &[&["config.login"]]),
        port("job.listen",            Full,     &[&["job.access_token"]]),
        port("quota.listen",          None,     &[]),
        port("quota.commands",        Offered,  &[]),
        port("observe.otlp_grpc",     Full,     &[WRITE_TOKEN]),
        port("observe.otlp_http",     Full,     &[WRITE_TOKEN]),
        port("observe.zipkin",        Full,     &[WRITE_TOKEN]),
        port("observe.jaeger",        Full,     &[&["observe.login"]]),
        port("observe.lookout",       Full,     &[WRITE_TOKEN, &["observe.login"]]),
        port(OWN_TRACES,              None,     &[]),
        port("mq.name_server",        Full,     &[MQ_KEYS]),
        port("mq.broker",             Full,     &[MQ_KEYS]),
        port("mq.grpc",               Full,     &[MQ_KEYS]),
    ]
};

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ports::of_roles;
    use crate::settings::{Settings, keys};

    #[test]
    fn every_port_of_a_role_is_listed() {
        let settings = Settings::from(&Default::default(), "registry.mosn = '127.0.0.1:1'");
        for (key, ..) in of_roles(&settings.unwrap()) {
            assert!(PORTS.iter().any(|port| port.key == key), "{key}");
        }
    }

    #[test]
    fn every_listed_setting_exists() {
        for port in &PORTS {
            let authentication = port.authentication.iter().copied().flatten().copied();
            for name in authentication.chain(port.own_allow_key()) {
                assert!(
                    keys().any(|key| Some(key) == name.split_once('.')),
                    "{name}"
                );
            }
        }
    }
}

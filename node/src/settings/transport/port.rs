//! Derives the protection of one port from the configuration.

use std::sync::Arc;

use diwan_core_auth::AllowList;
use diwan_core_net::{AddressFilter, Encryption, PortPolicy};
use toml::{Table, Value};

use super::catalog::own_allow_key;
use super::certificate::Certificate;
use super::proxies::trusted_proxies;
use crate::settings::ClientSecurity;
use crate::settings::dotted_keys::get_value;
use diwan_service_role::settings::ConfigError;
use diwan_service_role::{PortKind, TlsSupport};
use diwan_wire_admin::security::Tls;

/// A port with its configured protection.
#[derive(Debug)]
pub(crate) struct Port {
    pub(crate) kind: &'static PortKind,
    pub(crate) policy: PortPolicy,
    pub(crate) allow: AllowList,
    pub(crate) tls: Tls,
    pub(crate) is_tls_only_exempt: bool,
    pub(crate) requires_client_certificate: bool,
    /// Settings that make every client authenticate. Empty if the port has no authentication.
    pub(crate) authentication: Vec<&'static str>,
    /// Settings that must still be set for the port to require authentication.
    pub(crate) missing_authentication: Vec<&'static str>,
}

impl Port {
    /// Derives a port's encryption, authentication and address filter from the settings in `file`.
    pub(crate) fn new(
        kind: &'static PortKind,
        security: &ClientSecurity,
        certificate: Option<&Certificate>,
        file: &Table,
    ) -> Result<Self, ConfigError> {
        let is_listed = |keys: &[String]| keys.iter().any(|key| key == kind.key);
        let is_tls_only_exempt = is_listed(&security.tls_only_except);
        let (encryption, requires_client_certificate) = match (kind.tls, certificate) {
            (TlsSupport::Full | TlsSupport::Offered, Some(certificate)) => {
                let verifies_clients = !is_listed(&security.client_certificate_except);
                let (tls, is_required) = certificate.for_port(verifies_clients);
                if security.tls_only && kind.tls == TlsSupport::Full && !is_tls_only_exempt {
                    (Encryption::Required(tls), is_required)
                } else {
                    (Encryption::Optional(tls), is_required)
                }
            }
            _ => (Encryption::Off, false),
        };

        // The node port and the console have their own TLS settings, so they may use TLS even if
        // this policy does not.
        let has_node_tls = kind.key == "node" && is_set(file, "tls.certificate");
        let node_tls_mode = get_value(file, "tls.mode").and_then(Value::as_str);
        let accepts_plaintext = node_tls_mode.is_some_and(|mode| mode != "required");
        let tls = match encryption {
            Encryption::Off if has_node_tls && accepts_plaintext => Tls::Optional,
            Encryption::Off if has_node_tls || kind.key == "console.listen" => Tls::Required,
            Encryption::Off => Tls::Off,
            Encryption::Optional(_) => Tls::Optional,
            Encryption::Required(_) => Tls::Required,
        };

        // The port is authenticated only if each requirement is met by one of its alternatives.
        let mut authentication = Vec::new();
        let mut missing_authentication = Vec::new();
        for alternatives in kind.authentication {
            match alternatives.iter().find(|key| is_set(file, key)) {
                Some(key) => authentication.push(*key),
                None => missing_authentication.push(alternatives[0]),
            }
        }
        if !missing_authentication.is_empty() {
            authentication.clear();
        }

        // A client certificate authenticates only if clients cannot avoid TLS.
        if requires_client_certificate && tls == Tls::Required {
            authentication.push("security.client_ca");
        }
        let node_requires = get_value(file, "tls.require_client_certificate");
        if has_node_tls
            && !accepts_plaintext
            && node_requires.and_then(Value::as_bool) != Some(false)
        {
            authentication.push("tls.ca");
        }

        let (allow_key, allow) = allow_list(kind, file)?;
        // The probe port checks its own list for each request, and responds with 403.
        let filter = into_filter(allow.clone()).filter(|_| allow_key != "probe.allow");

        Ok(Self {
            kind,
            policy: PortPolicy::behind_proxies(
                kind.key,
                filter,
                encryption,
                trusted_proxies(kind, security)?,
            ),
            allow,
            tls,
            is_tls_only_exempt,
            requires_client_certificate,
            authentication,
            missing_authentication,
        })
    }

    /// Returns true if one socket can serve both ports.
    pub(crate) fn has_same_transport(&self, other: &Self) -> bool {
        let reads_proxy_header = |port: &Self| port.policy.proxies().proxy_protocol.is_some();
        self.allow == other.allow
            && reads_proxy_header(self) == reads_proxy_header(other)
            && self.tls == other.tls
            && self.requires_client_certificate == other.requires_client_certificate
    }
}

/// Returns `None` for an empty list.
pub(super) fn into_filter(networks: AllowList) -> Option<AddressFilter> {
    (!networks.is_empty()).then(|| Arc::new(move |ip| networks.contains(ip)) as AddressFilter)
}

/// Returns the allow list that applies to a port, with the setting that contains it.
fn allow_list(kind: &PortKind, file: &Table) -> Result<(String, AllowList), ConfigError> {
    let mut effective = (String::new(), AllowList::default());
    if kind.is_for_clients() {
        for key in ["security.allow".to_owned()]
            .into_iter()
            .chain(own_allow_key(kind))
        {
            let entries = get_value(file, &key)
                .and_then(Value::as_array)
                .into_iter()
                .flatten()
                .filter_map(Value::as_str);
            let list = AllowList::parse(entries)
                .map_err(|error| ConfigError(format!("{key}: {error}")))?;
            if !list.is_empty() {
                effective = (key, list);
            }
        }
    }
    Ok(effective)
}

/// Returns true if the file gives `key` a value other than `false` or the empty string.
pub(crate) fn is_set(file: &Table, key: &str) -> bool {
    get_value(file, key)
        .is_some_and(|value| value.as_bool() != Some(false) && value.as_str() != Some(""))
}

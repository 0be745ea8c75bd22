use std::time::SystemTime;

use diwan_core_net::{
    Certificate, ClientAuth, ClientTls, Curves, Pem, ServerTls, TlsContext, TlsContextSettings,
    TlsContexts, find_system_roots,
};

use super::Section;
use crate::cluster::{HostTls, stable_hash};

/// Error from setting up TLS for an upstream host.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct HostTlsError(String);

/// TLS settings of a listener.
#[derive(Clone, Debug)]
pub(crate) struct ServerContext {
    pub(crate) tls: ServerTls,
    pub(crate) contexts: TlsContexts,
    /// Whether plaintext connections are also accepted.
    pub(crate) optional: bool,
}

/// TLS settings of a cluster. Its hosts may have individual server names.
pub(crate) struct ClientContext {
    /// The settings, whose server name each host replaces.
    tls: ClientTls,
    server_name: Option<String>,
    /// Hash of the settings.
    fingerprint: u64,
}

/// Returns PEM data that is given inline or as a file path.
fn read_pem(section: &Section<'_>, key: &str) -> Option<Vec<u8>> {
    let text = section.text(key)?;
    if text.trim_start().starts_with("-----BEGIN") {
        record_expiry(section, key, None, text.as_bytes());
        return Some(text.as_bytes().to_vec());
    }

    let pem = section.context.sources.read_pem(text);
    pem.inspect(|pem| record_expiry(section, key, Some(text), pem))
        .map_err(|error| section.error(key, format!("{text}: {error}")))
        .ok()
}

/// Records when the certificates of a key stop working: a chain with its first certificate, and a
/// set of authorities with its last.
fn record_expiry(section: &Section<'_>, key: &str, file: Option<&str>, pem: &[u8]) {
    let mut certificates = Certificate::all_in_pem(pem);
    let certificate = match key {
        "ca_cert" => certificates.max_by_key(Certificate::expiry_time),
        _ => certificates.next(),
    };
    let Some((expiry, names)) =
        certificate.and_then(|it| Some((it.expiry_time()?, it.host_names())))
    else {
        return;
    };

    if expiry
        < diwan_core_clock::since_epoch(SystemTime::now())
            .as_secs()
            .cast_signed()
    {
        section.warn(key, "the certificate has expired");
    }

    let inline_name = || format!("inline:{}", names.first().map_or(key, String::as_str));
    let mut times = section.context.expiry_times.borrow_mut();
    let earliest = times
        .entry(file.map_or_else(inline_name, str::to_owned))
        .or_insert(expiry);
    *earliest = expiry.min(*earliest);
}

fn read_context(section: &Section<'_>) -> Option<Pem> {
    if !section.flag("status") {
        // MOSN ignores the rest of a context that is not enabled.
        if section.node("status").is_none() && section.has_value("require_client_cert") {
            section.error(
                "status",
                "is missing: without it, there is no TLS and no client is verified",
            );
        }
        section.ignore_rest();
        return None;
    }

    section.accept_unused(&["ticket"]);
    let alpn_list = section.text("alpn").unwrap_or_default();
    let alpn = alpn_list.split(',').filter(|name| !name.is_empty());
    Some(Pem {
        ca: read_pem(section, "ca_cert"),
        chain: read_pem(section, "cert_chain"),
        key: read_pem(section, "private_key"),
        alpn: alpn.map(|name| name.trim().as_bytes().to_vec()).collect(),
    })
}

/// Reads `min_version`, and `ecdh_curves`, which is a comma-separated list.
fn read_curves(section: &Section<'_>) -> Curves {
    let mut curves = Curves::default();
    let version = section.text("min_version").unwrap_or("tls_auto");
    match &*version.to_ascii_lowercase().replace('.', "_") {
        "tlsv1_3" => curves.require_tls13(),
        "tls_auto" | "tlsv1_0" | "tlsv1_1" | "tlsv1_2" => {}
        _ => section.error(
            "min_version",
            format!("unknown version {version:?}: expected TLSv1_2 or TLSv1_3"),
        ),
    }

    for name in section
        .text("ecdh_curves")
        .into_iter()
        .flat_map(|names| names.split(','))
    {
        if !curves.add(name.trim()) {
            section.warn(
                "ecdh_curves",
                format!("{name:?} has no effect: expected X25519, P256 or P384"),
            );
        }
    }
    curves
}

pub(crate) fn read_server_tls(
    chain: &Section<'_>,
    optional: bool,
    alpn: &[&str],
) -> Option<ServerContext> {
    let mut sections = chain.sections("tls_context_set");
    sections.extend(chain.section("tls_context"));

    let contexts = sections
        .iter()
        .filter_map(|section| read_server_context(section, alpn));
    let contexts = TlsContexts::new(contexts.collect())?;
    Some(ServerContext {
        tls: contexts.clone().into(),
        contexts,
        optional,
    })
}

fn read_server_context(section: &Section<'_>, alpn: &[&str]) -> Option<TlsContext> {
    let pem = read_context(section)?;
    let client_auth = match (
        section.flag("verify_client"),
        section.flag("require_client_cert"),
    ) {
        (true, true) => ClientAuth::Required,
        (true, false) => ClientAuth::Optional,
        (false, false) => ClientAuth::None,
        (false, true) => {
            section.error(
                "require_client_cert",
                "admits every client unless verify_client is also true",
            );
            ClientAuth::None
        }
    };

    let settings = TlsContextSettings {
        pem,
        default_alpn: alpn.iter().map(|name| name.as_bytes().to_vec()).collect(),
        server_name: section.text("server_name").map(str::to_owned),
        clients: client_auth,
        curves: read_curves(section),
    };
    TlsContext::new(settings, |der| Certificate::from_der(der).host_names())
        .map_err(|error| section.error("", error.to_string()))
        .ok()
}

pub(crate) fn read_client_tls(section: &Section<'_>) -> Option<ClientContext> {
    let mut pem = read_context(section)?;
    let verify = !section.flag("insecure_skip");
    // These keys concern only a listener, also in MOSN.
    section.accept_unused(&["verify_client", "require_client_cert"]);
    let curves = read_curves(section);
    let server_name = section.text("server_name").map(str::to_owned);
    if verify && !section.has_value("ca_cert") {
        pem.ca = Some(read_system_roots(section)?);
    }

    let name = server_name.as_deref().unwrap_or("localhost");
    let tls = ClientTls::with_curves(&pem, name, verify, &curves)
        .map_err(|error| section.error("", error.to_string()))
        .ok()?;
    Some(ClientContext {
        tls,
        server_name,
        fingerprint: stable_hash(&(
            pem.ca,
            pem.chain,
            pem.key,
            pem.alpn,
            verify,
            format!("{curves:?}"),
        )),
    })
}

/// Returns the authorities for a cluster without `ca_cert` (`mosn/mosn:pkg/mtls/confighook.go`).
fn read_system_roots(section: &Section<'_>) -> Option<Vec<u8>> {
    let fail = |error: &dyn std::fmt::Display| {
        section.error(
            "ca_cert",
            format!("is missing, and the system's authorities cannot be read: {error}"),
        )
    };
    let file = find_system_roots().map_err(|error| fail(&error)).ok()?;
    std::fs::read(file).map_err(|error| fail(&error)).ok()
}

impl ClientContext {
    /// Returns the TLS settings for a host. The expected name is the cluster's `server_name`, or
    /// else `host_name`.
    pub(crate) fn for_host(&self, host_name: &str) -> Result<HostTls, HostTlsError> {
        let name = self.server_name.as_deref().unwrap_or(host_name);
        let tls = self.tls.to_server(name);
        Ok(HostTls {
            tls: tls.map_err(|error| HostTlsError(error.to_string()))?,
            fingerprint: stable_hash(&(self.fingerprint, name)),
        })
    }
}

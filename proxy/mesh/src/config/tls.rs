use diwan_net::{ClientAuth, ClientTls, Curves, Pem, ServerTls};

use super::{Section, read_file};
use crate::cluster::{HostTls, hash_of};

/// TLS settings of a listener.
#[derive(Clone, Debug)]
pub(crate) struct ServerContext {
    pub(crate) tls: ServerTls,
    /// Whether plaintext connections are also accepted.
    pub(crate) optional: bool,
}

/// TLS settings of a cluster. Its hosts may have individual server names.
pub(crate) struct ClientContext {
    pem: Pem,
    server_name: Option<String>,
    verify: bool,
    curves: Curves,
}

/// Returns PEM data that is given inline or as a file path.
fn read_pem(section: &Section<'_>, key: &str) -> Option<Vec<u8>> {
    let text = section.text(key)?;
    if text.trim_start().starts_with("-----BEGIN") {
        return Some(text.as_bytes().to_vec());
    }
    match read_file(text) {
        Ok(pem) => Some(pem),
        Err(error) => {
            section.error(key, format!("{text}: {error}"));
            None
        }
    }
}

fn read_context(section: &Section<'_>) -> Option<Pem> {
    if !section.flag("status") {
        // MOSN ignores the rest of a context that is not enabled.
        section.take_all();
        return None;
    }
    section.not_needed(&["ticket"]);
    let alpn = section.text("alpn").unwrap_or_default();
    let alpn = alpn.split(',').filter(|name| !name.is_empty());
    Some(Pem {
        ca: read_pem(section, "ca_cert"),
        chain: read_pem(section, "cert_chain"),
        key: read_pem(section, "private_key"),
        alpn: alpn.map(|name| name.trim().as_bytes().to_vec()).collect(),
    })
}

/// Adds the curves of `ecdh_curves`, a comma-separated list.
fn read_curves(section: &Section<'_>, curves: &mut Curves) {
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
}

pub(crate) fn read_server_tls(
    chain: &Section<'_>,
    optional: bool,
    alpn: &[&str],
) -> Option<ServerContext> {
    let mut sections = chain.sections("tls_context_set");
    sections.extend(chain.section("tls_context"));
    let mut auth = ClientAuth::None;
    let (mut contexts, mut curves) = (Vec::new(), Curves::default());
    for section in &sections {
        let Some(mut pem) = read_context(section) else {
            continue;
        };
        read_curves(section, &mut curves);
        if pem.alpn.is_empty() {
            pem.alpn = alpn.iter().map(|name| name.as_bytes().to_vec()).collect();
        }
        match (
            section.flag("verify_client"),
            section.flag("require_client_cert"),
        ) {
            (true, true) => auth = ClientAuth::Required,
            (true, false) => auth = ClientAuth::Optional,
            (false, true) => {
                section.warn("require_client_cert", "has no effect without verify_client")
            }
            (false, false) => {}
        }
        contexts.push((section.text("server_name").map(str::to_owned), pem));
    }
    if contexts.is_empty() {
        return None;
    }
    match ServerTls::with_curves(contexts, auth, &curves) {
        Ok(tls) => Some(ServerContext { tls, optional }),
        Err(error) => {
            chain.error("tls_context", error.to_string());
            None
        }
    }
}

pub(crate) fn read_client_tls(section: &Section<'_>) -> Option<ClientContext> {
    let pem = read_context(section)?;
    let verify = !section.flag("insecure_skip");
    // This key concerns only a listener, also in MOSN.
    section.not_needed(&["verify_client"]);
    let mut curves = Curves::default();
    read_curves(section, &mut curves);
    Some(ClientContext {
        pem,
        curves,
        server_name: section.text("server_name").map(str::to_owned),
        verify,
    })
}

impl ClientContext {
    /// Returns the TLS settings for a host. The expected name is the cluster's `server_name`, or
    /// else `own_name`.
    pub(crate) fn for_host(&self, own_name: &str) -> Result<HostTls, String> {
        let name = self.server_name.as_deref().unwrap_or(own_name);
        let tls = ClientTls::with_curves(&self.pem, name, self.verify, &self.curves);
        let fingerprint = hash_of(&(
            &self.pem.ca,
            &self.pem.chain,
            &self.pem.key,
            name,
            self.verify,
            format!("{:?}", self.curves),
        ));
        Ok(HostTls {
            tls: tls.map_err(|error| error.to_string())?,
            fingerprint,
        })
    }
}

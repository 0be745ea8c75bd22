//! A TLS port whose server names have their own certificates and client policies.

use std::fmt;
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::ClientHello;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::SingleCertAndKey;

use crate::tls::{certified_key, config_error};
use crate::{ClientAuth, Curves, Pem, TlsError};

/// The settings of one [`TlsContext`].
pub struct TlsContextSettings {
    /// The certificate, its key, the CA of the clients, and the protocols that select this context.
    pub pem: Pem,
    /// The protocols to offer if `pem` lists none. They do not select this context.
    pub default_alpn: Vec<Vec<u8>>,
    /// The server name that selects this context before any certificate's names do.
    pub server_name: Option<String>,
    /// Whether clients must present a certificate.
    pub clients: ClientAuth,
    /// The allowed key exchanges.
    pub curves: Curves,
}

/// A certificate with its client policy. Sessions cannot be resumed in another context.
pub struct TlsContext {
    config: Arc<ServerConfig>,
    verifier: Arc<dyn ClientCertVerifier>,
    server_name: String,
    certificate_names: Vec<String>,
    protocols: Vec<Vec<u8>>,
}

/// The certificate chain whose key a peer has proved to own. It may be empty.
pub struct PeerCertificates(pub(crate) Vec<CertificateDer<'static>>);

impl TlsContext {
    /// Creates a context. `names_of` returns the host names in a DER certificate.
    ///
    /// # Errors
    ///
    /// Fails if the certificate or key is missing or invalid, or if client authentication has no CA.
    pub fn new(
        settings: TlsContextSettings,
        names_of: fn(&[u8]) -> Vec<String>,
    ) -> Result<Self, TlsError> {
        let key = certified_key(&settings.pem)?;
        let certificate_names = names_of(key.end_entity_cert().map_err(config_error)?);
        let verifier = settings.clients.verifier(settings.pem.ca.as_deref())?;

        let mut server = ServerConfig::builder_with_provider(Arc::new(settings.curves.provider()))
            .with_safe_default_protocol_versions()
            .map_err(config_error)?
            .with_client_cert_verifier(verifier.clone())
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
        if verifier.offer_client_auth() {
            crate::tls::require_full_handshakes(&mut server);
        }
        server.alpn_protocols = if settings.pem.alpn.is_empty() {
            settings.default_alpn
        } else {
            settings.pem.alpn.clone()
        };

        Ok(Self {
            config: Arc::new(server),
            verifier,
            server_name: canonical_name(&settings.server_name.unwrap_or_default()),
            certificate_names: certificate_names
                .iter()
                .map(|name| canonical_name(name))
                .collect(),
            protocols: settings.pem.alpn,
        })
    }

    /// Returns the server name and the certificate's names, which may start with `*.`.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        let names = [&self.server_name]
            .into_iter()
            .chain(&self.certificate_names);
        names.map(String::as_str).filter(|name| !name.is_empty())
    }

    /// Returns whether a client could also complete a handshake with this context.
    pub fn admits(&self, peer: &PeerCertificates) -> bool {
        if !self.verifier.client_auth_mandatory() {
            return true;
        }

        peer.0.split_first().is_some_and(|(leaf, issuers)| {
            self.verifier
                .verify_client_cert(leaf, issuers, UnixTime::now())
                .is_ok()
        })
    }

    fn has_name(&self, name: &str) -> bool {
        self.names()
            .any(|candidate| match candidate.strip_prefix('*') {
                Some(suffix) => suffix.starts_with('.') && name.ends_with(suffix),
                None => candidate == name,
            })
    }
}

fn canonical_name(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

/// The contexts of a port. A handshake selects one by its server name, or else by its protocols, or
/// else gets the first (`mosn/mosn:pkg/mtls/tls_context_manager.go`).
#[derive(Clone)]
pub struct TlsContexts(Arc<[TlsContext]>);

impl fmt::Debug for TlsContexts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list()
            .entries(self.0.iter().flat_map(TlsContext::names))
            .finish()
    }
}

impl TlsContexts {
    /// Combines contexts in their order of precedence. Returns `None` if there are none.
    pub fn new(contexts: Vec<TlsContext>) -> Option<Self> {
        (!contexts.is_empty()).then(|| Self(contexts.into()))
    }

    /// Returns all contexts.
    pub fn as_slice(&self) -> &[TlsContext] {
        &self.0
    }

    /// Returns the context of a server name. The empty name selects the first context without one.
    pub fn named(&self, name: &str) -> Option<&TlsContext> {
        let name = canonical_name(name);

        // An earlier context with a wildcard certificate must not disable a name's own policy.
        let configured = self.0.iter().find(|context| context.server_name == name);
        configured.or_else(|| self.0.iter().find(|context| context.has_name(&name)))
    }

    pub(crate) fn config_for(&self, hello: &ClientHello<'_>) -> Arc<ServerConfig> {
        let has_protocol = |context: &&TlsContext| {
            let mut offered = hello.alpn().into_iter().flatten();
            offered.any(|protocol| {
                context
                    .protocols
                    .iter()
                    .any(|candidate| candidate == protocol)
            })
        };

        let context = self
            .named(hello.server_name().unwrap_or_default())
            .or_else(|| self.0.iter().find(has_protocol));
        context.unwrap_or(&self.0[0]).config.clone()
    }
}

use std::collections::HashMap;
use std::fmt;
use std::io;
use std::path::Path;
use std::sync::Arc;

use parking_lot::RwLock;
use rustls::client::{WebPkiServerVerifier, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::ring::kx_group;
use rustls::crypto::{CryptoProvider, SupportedKxGroup};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{
    Acceptor, ClientHello, ParsedCertificate, ResolvesServerCert, WebPkiClientVerifier,
};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;
use tokio_rustls::{LazyConfigAcceptor, TlsAcceptor, TlsConnector};

use crate::TlsContexts;
use crate::server_verifier::{ServerVerifier, Trust, VERSION_1_ADVICE};

/// Returns the cryptography of all TLS connections.
#[expect(
    deprecated,
    reason = "the provider with post-quantum key exchange, aws-lc, takes minutes to build"
)]
pub fn crypto_provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Turns off the resumption of sessions, which would admit a client whose certificate has expired.
pub(crate) fn require_full_handshakes(config: &mut ServerConfig) {
    config.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
}

/// Error in the TLS settings.
#[derive(Debug, Error)]
pub enum TlsError {
    /// A file is unreadable or is not valid PEM.
    #[error("{path}: {problem}")]
    File {
        /// Path of the file.
        path: String,
        /// Description of the problem.
        problem: String,
    },
    /// The certificate, key or CA is invalid, or they do not match.
    #[error("TLS: {0}")]
    Config(String),
    /// The name to verify is neither a host name nor an IP address.
    #[error("{0:?} is not a server name")]
    ServerName(String),
}

/// Server-side TLS settings.
#[derive(Clone)]
pub struct ServerTls {
    configs: Arc<RwLock<ServerConfigs>>,
}

#[derive(Clone)]
enum ServerConfigs {
    One(Arc<ServerConfig>),
    ByName(TlsContexts),
}

impl From<TlsContexts> for ServerTls {
    fn from(contexts: TlsContexts) -> Self {
        Self {
            configs: Arc::new(RwLock::new(ServerConfigs::ByName(contexts))),
        }
    }
}

impl fmt::Debug for ServerTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ServerTls")
    }
}

impl ServerTls {
    /// Loads the certificate chain and key from PEM files. With `client_ca`, clients must present a
    /// certificate signed by that CA (mutual TLS).
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be read, or the certificate or key is invalid.
    pub fn from_files(
        chain: &Path,
        key: &Path,
        client_ca: Option<&Path>,
    ) -> Result<Self, TlsError> {
        let builder = ServerConfig::builder_with_provider(Arc::new(crypto_provider()))
            .with_safe_default_protocol_versions()
            .map_err(config_error)?;

        let builder = match client_ca {
            None => builder.with_no_client_auth(),
            Some(path) => {
                let roots = Arc::new(load_root_store(path)?);
                let provider = Arc::new(crypto_provider());
                builder.with_client_cert_verifier(
                    WebPkiClientVerifier::builder_with_provider(roots, provider)
                        .build()
                        .map_err(config_error)?,
                )
            }
        };

        let mut config = builder
            .with_single_cert(load_certificates(chain)?, load_private_key(key)?)
            .map_err(config_error)?;
        if client_ca.is_some() {
            require_full_handshakes(&mut config);
        }
        Ok(Self::new(config))
    }

    /// Creates settings with several certificates, selected by the server name (SNI) that the
    /// client requests. The first certificate is the default. All names share `clients` and the first
    /// CA; [`TlsContexts`] gives each name its own.
    ///
    /// # Errors
    ///
    /// Fails if a certificate or key is missing or invalid, or if client authentication has no CA.
    pub fn from_pem(
        certificates: Vec<(Option<String>, Pem)>,
        clients: ClientAuth,
    ) -> Result<Self, TlsError> {
        Self::with_curves(certificates, clients, &Curves::default())
    }

    /// Like [`from_pem`](Self::from_pem), but limits the key exchange to `curves`.
    ///
    /// # Errors
    ///
    /// Fails in the same cases as `from_pem`.
    pub fn with_curves(
        certificates: Vec<(Option<String>, Pem)>,
        clients: ClientAuth,
        curves: &Curves,
    ) -> Result<Self, TlsError> {
        let mut resolver = SniCertificateResolver::default();
        let mut alpn = Vec::new();
        let mut ca = None;

        for (name, pem) in certificates {
            let key = certified_key(&pem)?;
            resolver.first.get_or_insert_with(|| key.clone());
            if let Some(name) = name {
                resolver.named.insert(name.to_ascii_lowercase(), key);
            }
            alpn = if alpn.is_empty() { pem.alpn } else { alpn };
            ca = ca.or(pem.ca);
        }

        let verifier = clients.verifier(ca.as_deref())?;
        let mut config = ServerConfig::builder_with_provider(Arc::new(curves.provider()))
            .with_safe_default_protocol_versions()
            .map_err(config_error)?
            .with_client_cert_verifier(verifier.clone())
            .with_cert_resolver(Arc::new(resolver));
        if verifier.offer_client_auth() {
            require_full_handshakes(&mut config);
        }
        config.alpn_protocols = alpn;
        Ok(Self::new(config))
    }

    fn new(config: ServerConfig) -> Self {
        Self {
            configs: Arc::new(RwLock::new(ServerConfigs::One(Arc::new(config)))),
        }
    }

    fn configs(&self) -> ServerConfigs {
        self.configs.read().clone()
    }

    /// Performs the server handshake on a connection that was accepted elsewhere.
    ///
    /// # Errors
    ///
    /// Fails if the client aborts the handshake or does not use TLS.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> io::Result<TlsStream<S>> {
        match self.configs() {
            ServerConfigs::One(config) => TlsAcceptor::from(config).accept(stream).await,
            // The state of this handshake is large, and would otherwise be part of every connection.
            ServerConfigs::ByName(contexts) => {
                Box::pin(async {
                    let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
                    let config = contexts.config_for(&start.client_hello());
                    start.into_stream(config).await
                })
                .await
            }
        }
    }

    /// Switches this value and all its clones to the certificates of `other`. Only new connections
    /// are affected.
    pub fn replace(&self, other: &Self) {
        let replacement = other.configs();
        *self.configs.write() = replacement;
    }
}

/// PEM-encoded TLS material. Each part is optional.
#[derive(Clone, Default)]
pub struct Pem {
    /// Certificates of the trusted authorities.
    pub ca: Option<Vec<u8>>,
    /// The local certificate, followed by its intermediate certificates.
    pub chain: Option<Vec<u8>>,
    /// The certificate's private key.
    pub key: Option<Vec<u8>>,
    /// ALPN protocols, in order of preference.
    pub alpn: Vec<Vec<u8>>,
}

/// Whether clients must authenticate with a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAuth {
    /// No client certificate is requested.
    None,
    /// A client certificate is optional, but must be valid if it is presented.
    Optional,
    /// A valid client certificate is required.
    Required,
}

impl ClientAuth {
    pub(crate) fn verifier(
        self,
        ca: Option<&[u8]>,
    ) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
        if self == Self::None {
            return Ok(WebPkiClientVerifier::no_client_auth());
        }

        let ca = ca.ok_or_else(|| config_error("clients cannot be verified without a CA"))?;
        let roots = Arc::new(parse_root_store(ca)?);
        let mut verifier =
            WebPkiClientVerifier::builder_with_provider(roots, Arc::new(crypto_provider()));
        if self == Self::Optional {
            verifier = verifier.allow_unauthenticated();
        }
        verifier.build().map_err(config_error)
    }
}

/// The elliptic curves for the key exchange, in order of preference. The default allows all.
#[derive(Clone, Debug, Default)]
pub struct Curves {
    groups: Vec<&'static dyn SupportedKxGroup>,
    requires_tls13: bool,
}

impl Curves {
    /// Adds `X25519`, `P256` or `P384`, in any letter case. Returns false for other names.
    pub fn add(&mut self, name: &str) -> bool {
        self.groups.push(match name.to_ascii_lowercase().as_str() {
            "x25519" => kx_group::X25519,
            "p256" => kx_group::SECP256R1,
            "p384" => kx_group::SECP384R1,
            _ => return false,
        });
        true
    }

    /// Allows only the key exchange of TLS 1.3, and so no earlier version.
    pub fn require_tls13(&mut self) {
        self.requires_tls13 = true;
    }

    pub(crate) fn provider(&self) -> CryptoProvider {
        let mut provider = crypto_provider();
        if !self.groups.is_empty() {
            provider.kx_groups.clone_from(&self.groups);
        }
        if self.requires_tls13 {
            provider
                .cipher_suites
                .retain(|suite| suite.tls13().is_some());
        }
        provider
    }
}

/// Selects a certificate by the client's requested server name (SNI).
#[derive(Debug, Default)]
struct SniCertificateResolver {
    named: HashMap<String, Arc<CertifiedKey>>,
    first: Option<Arc<CertifiedKey>>,
}

impl ResolvesServerCert for SniCertificateResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let name = hello.server_name().map(str::to_ascii_lowercase);
        let named = name.and_then(|name| self.named.get(&name));
        named.or(self.first.as_ref()).cloned()
    }
}

pub(crate) fn certified_key(pem: &Pem) -> Result<Arc<CertifiedKey>, TlsError> {
    let chain = pem
        .chain
        .as_deref()
        .ok_or_else(|| config_error("there is no certificate"))?;
    let key = pem
        .key
        .as_deref()
        .ok_or_else(|| config_error("there is no private key"))?;
    let key = PrivateKeyDer::from_pem_slice(without_bom(key)).map_err(config_error)?;
    let key = CertifiedKey::from_der(parse_own_chain(chain)?, key, &crypto_provider());
    key.map(Arc::new).map_err(config_error)
}

fn parse_certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let certificates: Result<Vec<_>, _> =
        CertificateDer::pem_slice_iter(without_bom(pem)).collect();
    match certificates {
        Ok(certificates) if certificates.is_empty() => {
            Err(config_error("no certificate in the PEM"))
        }
        other => other.map_err(config_error),
    }
}

fn parse_own_chain(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let chain = parse_certificates(pem)?;
    ParsedCertificate::try_from(&chain[0]).map_err(|_| config_error(VERSION_1_ADVICE))?;
    Ok(chain)
}

fn parse_root_store(pem: &[u8]) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in parse_certificates(pem)? {
        roots.add(certificate).map_err(config_error)?;
    }
    Ok(roots)
}

/// Client-side TLS settings.
#[derive(Clone)]
pub struct ClientTls {
    connector: Arc<RwLock<TlsConnector>>,
    pub(crate) server_name: ServerName<'static>,
}

impl fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientTls")
            .field("server_name", &self.server_name)
            .finish_non_exhaustive()
    }
}

impl ClientTls {
    /// Creates settings that trust a certificate for `server_name` signed by `ca`. `identity` is
    /// the client's chain and key for mutual TLS.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be read, or a certificate, key or name is invalid.
    pub fn from_files(
        ca: &Path,
        server_name: &str,
        identity: Option<(&Path, &Path)>,
    ) -> Result<Self, TlsError> {
        let builder = ClientConfig::builder_with_provider(Arc::new(crypto_provider()))
            .with_safe_default_protocol_versions()
            .map_err(config_error)?
            .with_root_certificates(load_root_store(ca)?);

        let config = match identity {
            None => builder.with_no_client_auth(),
            Some((chain, key)) => builder
                .with_client_auth_cert(load_certificates(chain)?, load_private_key(key)?)
                .map_err(config_error)?,
        };

        let server_name = ServerName::try_from(server_name.to_owned())
            .map_err(|_| TlsError::ServerName(server_name.to_owned()))?;
        Ok(Self {
            connector: Arc::new(RwLock::new(TlsConnector::from(Arc::new(config)))),
            server_name,
        })
    }

    /// Creates settings that trust a certificate for `server_name` signed by `pem.ca`. If `verify`
    /// is false, any server is accepted.
    ///
    /// # Errors
    ///
    /// Fails if a certificate, key or name is invalid, or if verification has no CA.
    pub fn from_pem(pem: &Pem, server_name: &str, verify: bool) -> Result<Self, TlsError> {
        Self::with_curves(pem, server_name, verify, &Curves::default())
    }

    /// Like [`from_pem`](Self::from_pem), but limits the key exchange to `curves`.
    ///
    /// # Errors
    ///
    /// Fails in the same cases as `from_pem`.
    pub fn with_curves(
        pem: &Pem,
        server_name: &str,
        verify: bool,
        curves: &Curves,
    ) -> Result<Self, TlsError> {
        let provider = Arc::new(curves.provider());
        let trust = || {
            let ca = pem
                .ca
                .as_deref()
                .ok_or_else(|| config_error("servers cannot be verified without a CA"))?;
            let roots = Arc::new(parse_root_store(ca)?);
            let chains = WebPkiServerVerifier::builder_with_provider(roots, provider.clone());
            Ok(Trust {
                authorities: parse_certificates(ca)?,
                chains: chains.build().map_err(config_error)?,
            })
        };
        let verifier = ServerVerifier {
            trust: verify.then(trust).transpose()?,
            algorithms: provider.signature_verification_algorithms,
        };

        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(config_error)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));

        let mut config = match (&pem.chain, &pem.key) {
            (Some(chain), Some(key)) => {
                let key = PrivateKeyDer::from_pem_slice(without_bom(key)).map_err(config_error)?;
                builder
                    .with_client_auth_cert(parse_own_chain(chain)?, key)
                    .map_err(config_error)?
            }
            _ => builder.with_no_client_auth(),
        };
        config.alpn_protocols.clone_from(&pem.alpn);

        let server_name = ServerName::try_from(server_name.to_owned())
            .map_err(|_| TlsError::ServerName(server_name.to_owned()))?;
        Ok(Self {
            connector: Arc::new(RwLock::new(TlsConnector::from(Arc::new(config)))),
            server_name,
        })
    }

    pub(crate) fn connector(&self) -> TlsConnector {
        self.connector.read().clone()
    }

    /// Performs the client handshake on a connection that was opened elsewhere.
    ///
    /// # Errors
    ///
    /// Fails if the server aborts the handshake, does not use TLS, or has no valid certificate for
    /// its name.
    pub async fn connect(
        &self,
        stream: TcpStream,
    ) -> io::Result<tokio_rustls::client::TlsStream<TcpStream>> {
        let connecting = self.connector().connect(self.server_name.clone(), stream);
        connecting.await
    }

    /// Switches to the certificates and trusted authorities of `other`. This affects new
    /// connections of all clones, including those for other servers.
    pub fn replace(&self, other: &Self) {
        let replacement = other.connector();
        *self.connector.write() = replacement;
    }

    /// Returns a copy that offers the given ALPN protocols. An empty list keeps the current ones.
    pub fn with_alpn(&self, protocols: &[&[u8]]) -> Self {
        let mut replacement = self.clone();
        if !protocols.is_empty() {
            let mut config = ClientConfig::clone(self.connector().config());
            config.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
            replacement.connector = Arc::new(RwLock::new(TlsConnector::from(Arc::new(config))));
        }
        replacement
    }

    /// Returns a copy that verifies `server_name` instead.
    ///
    /// # Errors
    ///
    /// Fails if `server_name` is neither a host name nor an IP address.
    pub fn to_server(&self, server_name: &str) -> Result<Self, TlsError> {
        let name = ServerName::try_from(server_name.to_owned())
            .map_err(|_| TlsError::ServerName(server_name.to_owned()))?;
        Ok(Self {
            connector: self.connector.clone(),
            server_name: name,
        })
    }
}

/// Verifies that the server certificate in `chain` is currently valid and signed by `ca`. Its name
/// is not checked.
///
/// # Errors
///
/// Fails if verification fails or a file cannot be read.
pub fn check_issuer(chain: &Path, ca: &Path) -> Result<(), TlsError> {
    let full_chain = load_certificates(chain)?;
    let leaf =
        ParsedCertificate::try_from(&full_chain[0]).map_err(|error| file_error(chain, error))?;
    let algorithms = crypto_provider().signature_verification_algorithms.all;
    verify_server_cert_signed_by_trust_anchor(
        &leaf,
        &load_root_store(ca)?,
        &full_chain[1..],
        UnixTime::now(),
        algorithms,
    )
    .map_err(|error| file_error(chain, error))
}

pub(crate) fn config_error(error: impl fmt::Display) -> TlsError {
    TlsError::Config(error.to_string())
}

fn file_error(path: &Path, problem: impl fmt::Display) -> TlsError {
    TlsError::File {
        path: path.display().to_string(),
        problem: problem.to_string(),
    }
}

fn load_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let pem = read_pem(path).map_err(|error| file_error(path, error))?;
    let certificates: Vec<_> = CertificateDer::pem_slice_iter(&pem)
        .collect::<Result<_, _>>()
        .map_err(|error| file_error(path, error))?;
    if certificates.is_empty() {
        return Err(file_error(path, "the file contains no certificate"));
    }
    Ok(certificates)
}

fn load_private_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    let pem = read_pem(path).map_err(|error| file_error(path, error))?;
    PrivateKeyDer::from_pem_slice(&pem).map_err(|error| file_error(path, error))
}

/// Removes a byte order mark, after which a PEM parser would not recognise the first line.
pub(crate) fn without_bom(pem: &[u8]) -> &[u8] {
    pem.strip_prefix(b"\xef\xbb\xbf").unwrap_or(pem)
}

/// Reads a PEM file and removes its byte order mark, if it has one.
///
/// # Errors
///
/// Fails if the file cannot be read.
pub fn read_pem(path: &Path) -> std::io::Result<Vec<u8>> {
    Ok(without_bom(&std::fs::read(path)?).to_vec())
}

fn load_root_store(path: &Path) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in load_certificates(path)? {
        roots
            .add(certificate)
            .map_err(|error| file_error(path, error))?;
    }
    Ok(roots)
}

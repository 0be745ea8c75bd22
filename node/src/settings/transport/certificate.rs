//! The certificate of the client ports.

use std::path::{Path, PathBuf};

use diwan_core_metrics::{Gauge, Named};
use diwan_core_net::{ClientAuth, Pem, ServerTls};

use crate::settings::ClientSecurity;
use crate::settings::read_expiry_time;
use diwan_service_role::settings::ConfigError;

static EXPIRY: Named<Gauge> = Named::new(
    "diwan_security_certificate_end_seconds",
    "Expiry time of the client ports' certificate, in seconds since the Unix epoch",
);

#[derive(Clone, Debug)]
struct CertificateFiles {
    chain: PathBuf,
    key: PathBuf,
    client_ca: Option<PathBuf>,
    client_auth: ClientAuth,
}

/// The TLS configurations of the client ports. Clones share them, so a reload affects every port.
#[derive(Clone, Debug)]
pub(crate) struct Certificate {
    files: CertificateFiles,
    /// TLS configuration for the ports that verify clients against `security.client_ca`.
    verifying: ServerTls,
    /// TLS configuration for the ports in `security.client_certificate_except`.
    anonymous: ServerTls,
}

impl Certificate {
    /// Loads the files named in the `[security]` table. Returns `None` if it has no certificate.
    pub(crate) fn load(table: &ClientSecurity) -> Result<Option<Self>, ConfigError> {
        let missing_key_error = |key: &str, missing: &str| {
            Err(ConfigError(format!(
                "security.{key} requires security.{missing}"
            )))
        };

        let (chain, key) = match (&table.certificate, &table.key) {
            (Some(chain), Some(key)) => (chain.clone(), key.clone()),
            (Some(_), None) => return missing_key_error("certificate", "key"),
            (None, Some(_)) => return missing_key_error("key", "certificate"),
            _ if table.client_ca.is_some() => return missing_key_error("client_ca", "certificate"),
            _ if table.tls_only => return missing_key_error("tls_only", "certificate"),
            _ => return Ok(None),
        };

        let client_auth = match table.client_ca {
            None => ClientAuth::None,
            Some(_) if table.require_client_certificate => ClientAuth::Required,
            Some(_) => ClientAuth::Optional,
        };
        let files = CertificateFiles {
            chain,
            key,
            client_ca: table.client_ca.clone(),
            client_auth,
        };
        Self::from_files(files).map(Some)
    }

    fn from_files(files: CertificateFiles) -> Result<Self, ConfigError> {
        let read = |key: &str, path: &Path| {
            std::fs::read(path)
                .map_err(|error| ConfigError(format!("security.{key} = {path:?}: {error}")))
        };

        let client_ca = files.client_ca.as_deref();
        let pem = Pem {
            chain: Some(read("certificate", &files.chain)?),
            key: Some(read("key", &files.key)?),
            ca: client_ca.map(|path| read("client_ca", path)).transpose()?,
            alpn: vec![b"h2".to_vec(), b"http/1.1".to_vec()],
        };

        let build = |keys: &str, clients| {
            ServerTls::from_pem(vec![(None, pem.clone())], clients)
                .map_err(|error| ConfigError(format!("{keys}: {error}")))
        };
        let anonymous = build("security.certificate, security.key", ClientAuth::None)?;
        let verifying = build("security.client_ca", files.client_auth)?;

        if let Some(end) = read_expiry_time(&files.chain) {
            EXPIRY.set(end as f64);
        }
        Ok(Self {
            files,
            verifying,
            anonymous,
        })
    }

    /// Returns the TLS configuration of a port, and whether it requires a client certificate.
    pub(crate) fn for_port(&self, verifies_clients: bool) -> (ServerTls, bool) {
        if verifies_clients {
            let is_required = self.files.client_auth == ClientAuth::Required;
            (self.verifying.clone(), is_required)
        } else {
            (self.anonymous.clone(), false)
        }
    }

    pub(crate) fn paths(&self) -> Vec<PathBuf> {
        let files = self.files.clone();
        Vec::from_iter([files.chain, files.key].into_iter().chain(files.client_ca))
    }

    /// Reads the files again. New connections on every port then use them.
    pub(crate) fn reload(&self) -> Result<(), ConfigError> {
        let new = Self::from_files(self.files.clone())?;
        self.verifying.replace(&new.verifying);
        self.anonymous.replace(&new.anonymous);
        Ok(())
    }
}

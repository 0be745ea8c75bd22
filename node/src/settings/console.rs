//! Validation of the `[console]` table.

use std::net::SocketAddr;
use std::path::PathBuf;

use diwan_core_metrics::{Gauge, Named};
use diwan_core_net::ServerTls;
use diwan_service_role::settings::ConfigError;

use super::node_security::read_expiry_time;
use super::oidc::OidcSettings;
use super::sections::{Console, Tls};

/// Validated settings of the console port: address, certificate and single sign-on.
#[derive(Debug)]
pub(crate) struct ConsolePort {
    pub(crate) address: SocketAddr,
    pub(crate) files: [PathBuf; 2],
    pub(crate) tls: ServerTls,
    pub(crate) oidc: Option<OidcSettings>,
}

pub(crate) fn load_server_tls([chain, key]: &[PathBuf; 2]) -> Result<ServerTls, ConfigError> {
    static CERTIFICATE_EXPIRY: Named<Gauge> = Named::new(
        "diwan_console_certificate_end_seconds",
        "Expiry time of the console's certificate, in seconds since the Unix epoch",
    );
    let tls = ServerTls::from_files(chain, key, None);
    let config_error = |error| ConfigError(format!("console.certificate, console.key: {error}"));
    let tls = tls.map_err(config_error)?;
    if let Some(end) = read_expiry_time(chain) {
        CERTIFICATE_EXPIRY.set(end as f64);
    }
    Ok(tls)
}

impl ConsolePort {
    pub(crate) fn from_settings(table: &Console, tls: &Tls) -> Result<Option<Self>, ConfigError> {
        let oidc = OidcSettings::from_section(&table.oidc)?;
        let Some(address) = table.listen else {
            if oidc.is_some() {
                return Err(ConfigError("console.oidc needs console.listen".to_owned()));
            }
            return Ok(None);
        };

        let config_error = |what: &str| ConfigError(format!("console.listen = {address}: {what}"));
        let files = match (&table.certificate, &table.key) {
            (None, None) => tls.certificate.clone().zip(tls.key.clone()),
            (certificate, key) => certificate.clone().zip(key.clone()),
        };
        let (chain, key) = files.ok_or_else(|| {
            config_error(
                "TLS is required because users send passwords to this port; set \
                 console.certificate and console.key (`diwan cert dev` creates development \
                 certificates)",
            )
        })?;

        let files = [chain, key];
        let tls = load_server_tls(&files)?;
        Ok(Some(Self {
            address,
            files,
            tls,
            oidc,
        }))
    }
}

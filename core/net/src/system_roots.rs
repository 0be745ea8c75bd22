//! The certificate authorities that the operating system trusts.

use std::path::Path;

use crate::tls::{ClientTls, TlsError};

/// The bundles of Debian and Alpine, Fedora, SUSE, and other systems.
const CA_BUNDLE_PATHS: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

impl ClientTls {
    /// Trusts the authorities in `SSL_CERT_FILE`, or else those in the system's bundle.
    ///
    /// # Errors
    /// There is no such file, or it cannot be read.
    pub fn from_system_roots(server_name: &str) -> Result<Self, TlsError> {
        let configured_file = std::env::var("SSL_CERT_FILE").ok();
        let mut files = configured_file
            .iter()
            .map(String::as_str)
            .chain(CA_BUNDLE_PATHS)
            .map(Path::new);
        let missing = || {
            TlsError::Config("no CA bundle was found on this system; set SSL_CERT_FILE".to_owned())
        };
        let file = files.find(|file| file.exists()).ok_or_else(missing)?;
        Self::from_files(file, server_name, None)
    }
}

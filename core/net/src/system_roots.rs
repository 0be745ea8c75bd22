//! The certificate authorities that the operating system trusts.

use std::path::PathBuf;

use crate::tls::{ClientTls, TlsError};

/// The bundles of Debian and Alpine, Fedora, SUSE, and other systems.
const CA_BUNDLE_PATHS: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Returns `SSL_CERT_FILE`, or else the path of the system's bundle.
///
/// # Errors
/// There is no such file.
pub fn find_system_roots() -> Result<PathBuf, TlsError> {
    let configured_file = std::env::var_os("SSL_CERT_FILE").map(PathBuf::from);
    let mut files = configured_file
        .into_iter()
        .chain(CA_BUNDLE_PATHS.map(PathBuf::from));
    files.find(|file| file.exists()).ok_or_else(|| {
        TlsError::Config("no CA bundle was found on this system; set SSL_CERT_FILE".to_owned())
    })
}

impl ClientTls {
    /// Trusts the authorities in the file that [`find_system_roots`] returns.
    ///
    /// # Errors
    /// There is no such file, or it cannot be read.
    pub fn from_system_roots(server_name: &str) -> Result<Self, TlsError> {
        Self::from_files(&find_system_roots()?, server_name, None)
    }
}

//! Loads the cluster token and the node's TLS configuration from the files named in the settings.

use std::path::Path;

use diwan_storage_runtime::{ClusterToken, NodeTls, TlsError};

use super::login;
use super::{Cluster, Settings, Tls};
use diwan_core_net::Certificate;
use diwan_service_role::secrets::read_secret_file;
use diwan_service_role::settings::ConfigError;

/// Credentials with which a node authenticates to the other members of its cluster.
#[derive(Debug, Default)]
pub struct Security {
    pub token: Option<ClusterToken>,
    pub tls: Option<NodeTls>,
}

/// The use of TLS between nodes. Nodes with neighbouring modes can form a cluster, and a node
/// without TLS is a neighbour of the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum TlsMode {
    Offered,
    Preferred,
    Required,
}

/// Maximum size of the cluster token file.
const TOKEN_FILE_BYTES_MAX: u64 = 4096;

impl Security {
    pub(crate) fn load(cluster: &Cluster, tls: &Tls) -> Result<Self, ConfigError> {
        let token = match (&cluster.token_file, &cluster.accepted_token_file) {
            (None, None) => None,
            (Some(path), None) => Some(read_cluster_token("cluster.token_file", path)?),
            (Some(path), Some(accepted_path)) => {
                let accepted = read_cluster_token("cluster.accepted_token_file", accepted_path)?;
                Some(read_cluster_token("cluster.token_file", path)?.also_accepting(accepted))
            }
            (None, Some(_)) => {
                let message = "cluster.accepted_token_file requires cluster.token_file";
                return Err(ConfigError(message.to_owned()));
            }
        };

        Ok(Self {
            token,
            tls: load_node_tls(tls)?,
        })
    }
}

/// Returns true if the node port would bypass a configured login, because that port authenticates
/// its peers neither by a token nor by their certificates.
pub(crate) fn bypasses_login(settings: &Settings) -> bool {
    let has_mutual_tls = settings.security.tls.is_some()
        && settings.tls.require_client_certificate
        && settings.tls.mode == TlsMode::Required;
    login::has_credentials(settings) && settings.security.token.is_none() && !has_mutual_tls
}

fn read_cluster_token(key: &str, path: &Path) -> Result<ClusterToken, ConfigError> {
    let secret = read_secret_file(key, path, TOKEN_FILE_BYTES_MAX)?;
    ClusterToken::new(secret.trim_ascii())
        .map_err(|error| ConfigError(format!("{key} = {path:?}: {error}")))
}

pub(crate) fn load_node_tls(tls: &Tls) -> Result<Option<NodeTls>, ConfigError> {
    let files = [
        ("certificate", &tls.certificate),
        ("key", &tls.key),
        ("ca", &tls.ca),
    ];

    let (certificate, key, ca) = match (&tls.certificate, &tls.key, &tls.ca) {
        (None, None, None) => return Ok(None),
        (Some(certificate), Some(key), Some(ca)) => (certificate, key, ca),
        _ => {
            let missing = files.iter().find(|(_, path)| path.is_none());
            let name = missing.map_or("", |(name, _)| name);
            return Err(ConfigError(format!(
                "tls.{name} is missing: tls.certificate, tls.key and tls.ca must be set together"
            )));
        }
    };

    let loaded =
        NodeTls::from_files(certificate, key, ca, tls.require_client_certificate).map(|node_tls| {
            match tls.mode {
                TlsMode::Offered => node_tls.accepting_plaintext().dialing_plaintext(),
                TlsMode::Preferred => node_tls.accepting_plaintext(),
                TlsMode::Required => node_tls,
            }
        });
    loaded.map(Some).map_err(|error| {
        let name = match &error {
            TlsError::File { path, .. } => files
                .iter()
                .find(|(_, file)| {
                    file.as_ref()
                        .is_some_and(|file_path| file_path.display().to_string() == *path)
                })
                .map_or("tls", |(name, _)| name),
            _ => "certificate",
        };
        ConfigError(format!("tls.{name}: {error}"))
    })
}

/// Returns the expiry time of the first certificate in a PEM file, in seconds since the Unix epoch.
/// Returns `None` if the file has no certificate.
pub(crate) fn read_expiry_time(path: &Path) -> Option<i64> {
    let pem = std::fs::read(path).ok()?;
    Certificate::all_in_pem(&pem).next()?.expiry_time()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use std::fs;

    use super::*;

    #[test]
    fn token_is_trimmed_and_its_file_must_not_be_world_readable() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("token");
        let read = |content: &str, mode: u32| {
            // The previous case may have left a read-only file, which only root can overwrite.
            let _ = fs::remove_file(&path);
            fs::write(&path, content).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
            read_cluster_token("cluster.token_file", &path)
                .map(drop)
                .map_err(|error| error.0)
        };

        assert_eq!(read("0123456789abcdef\n", 0o600), Ok(()));
        assert_eq!(read("0123456789abcdef\n", 0o440), Ok(()));
        for (content, mode, expected) in [
            ("0123456789abcdef\n", 0o644, "(mode 644)"),
            ("0123456789abcde\n\n", 0o600, "this one has 15"),
            (&"x".repeat(5000), 0o600, "exceeds the limit of 4096 bytes"),
        ] {
            let error = read(content, mode).unwrap_err();
            assert!(error.contains(expected), "{error}");
            assert!(error.starts_with("cluster.token_file = \"/"), "{error}");
            assert!(!error.contains("0123"), "{error}");
        }
    }

    #[test]
    fn tls_file_errors_name_the_key_and_the_path() {
        let directory = tempfile::tempdir().unwrap();
        let file = |name: &str| Some(directory.path().join(name));
        fs::write(directory.path().join("empty"), "").unwrap();
        let tls = |certificate, key, ca| {
            let tls = Tls {
                certificate,
                key,
                ca,
                require_client_certificate: true,
                mode: TlsMode::Required,
            };
            load_node_tls(&tls).map(drop).map_err(|error| error.0)
        };

        assert_eq!(tls(None, None, None), Ok(()));
        for (error, prefix, expected) in [
            (
                tls(file("x"), None, file("x")),
                "tls.key is missing",
                "together",
            ),
            (
                tls(file("x"), file("y"), file("empty")),
                "tls.ca: ",
                "/empty: the file contains no certificate",
            ),
            (tls(file("x"), file("y"), file("z")), "tls.ca: ", "/z: "),
        ] {
            let error = error.unwrap_err();
            assert!(
                error.starts_with(prefix) && error.contains(expected),
                "{error}"
            );
        }
    }
}

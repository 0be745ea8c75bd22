//! Tests of TLS between client and proxy and between proxy and databases, with one database and
//! with several.

use std::path::PathBuf;
use std::process::Command;

use diwan_core_net::ServerTls;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use tempfile::TempDir;

use crate::support::{RunningProxy, Server, without_rules};

/// Files with a CA certificate, and a certificate and key for 127.0.0.1.
struct Certificates {
    directory: TempDir,
}

impl Certificates {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let key = KeyPair::generate().unwrap();
        let mut authority = CertificateParams::new(Vec::new()).unwrap();
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        // With identical subject names, the server certificate would look self-signed.
        let name = &mut authority.distinguished_name;
        name.push(DnType::CommonName, "an authority for tests");
        let pem = authority.self_signed(&key).unwrap().pem();
        std::fs::write(directory.path().join("ca.pem"), pem).unwrap();

        let issuer = Issuer::new(authority, key);
        let key = KeyPair::generate().unwrap();
        let certificate =
            CertificateParams::new(vec!["127.0.0.1".into(), "localhost".into()]).unwrap();
        let certificate = certificate.signed_by(&key, &issuer).unwrap();
        std::fs::write(directory.path().join("own.pem"), certificate.pem()).unwrap();
        std::fs::write(directory.path().join("own.key"), key.serialize_pem()).unwrap();
        Self { directory }
    }

    fn file_path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }
}

/// Runs a statement with the `mariadb` client, which requires TLS and verifies the server against
/// the CA.
fn query_with_mariadb_cli(
    running: &RunningProxy,
    certificates: &Certificates,
    sql: &str,
) -> String {
    let output = Command::new("mariadb")
        .args([
            "--no-defaults",
            "-N",
            "-h",
            "127.0.0.1",
            "-u",
            "root",
            "-pdiwan",
        ])
        .arg("--port")
        .arg(running.address.port().to_string())
        .arg("--ssl-ca")
        .arg(certificates.file_path("ca.pem"))
        .args(["--ssl-verify-server-cert", "bank", "-e", sql])
        .output()
        .unwrap();

    let to_text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    assert!(output.status.success(), "{}", to_text(&output.stderr));
    to_text(&output.stdout)
}

#[test]
#[ignore = "needs a database server"]
fn client_and_database_connections_use_tls() {
    let certificates = Certificates::new();
    let certificate = certificates.file_path("own.pem");
    let key = certificates.file_path("own.key");
    let ca = certificates.file_path("ca.pem");
    let options = format!(
        "--ssl-cert={} --ssl-key={} --ssl-ca={}",
        certificate.display(),
        key.display(),
        ca.display()
    );

    let server = Server::start_with(&options);
    let tls = || ServerTls::from_files(&certificate, &key, None).unwrap();
    // One data source without rules is relayed, while two use the connection pool.
    for source_count in [1, 2] {
        // One server under two names counts as two data sources.
        let addresses = vec![server.address(); source_count];
        let edit_config = |text: String| {
            let tls_options = format!("?sslMode=VERIFY_IDENTITY&serverSslCert={}", ca.display());
            let text = text.replace("?useSSL=false", &tls_options);
            match source_count {
                1 => without_rules(text),
                _ => text,
            }
        };

        let mut client = server.client("");
        client.recreate_database("tls");
        let running = RunningProxy::start_with(&addresses, "tls", edit_config, Some(tls()));

        // The status is that of the connection between the proxy and the server.
        let version = query_with_mariadb_cli(
            &running,
            &certificates,
            "SHOW SESSION STATUS LIKE 'Ssl_version'",
        );
        assert!(version.contains("TLSv1"), "{source_count}: {version}");
        // Clients without TLS can also connect.
        assert_eq!(running.client().query_text("SELECT 1"), "1");
    }
}

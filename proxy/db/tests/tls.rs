//! Tests of TLS between client and proxy and between proxy and databases, with one database and
//! with several.

use std::path::PathBuf;
use std::process::Command;

use diwan_net::ServerTls;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use tempfile::TempDir;

use crate::support::{Running, Server, alone};

/// Files with a CA certificate, and a certificate and key for 127.0.0.1.
struct Certificates {
    folder: TempDir,
}

impl Certificates {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let key = KeyPair::generate().unwrap();
        let mut authority = CertificateParams::new(Vec::new()).unwrap();
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        // With identical subject names, the server certificate would look self-signed.
        let name = &mut authority.distinguished_name;
        name.push(DnType::CommonName, "an authority for tests");
        let pem = authority.self_signed(&key).unwrap().pem();
        std::fs::write(folder.path().join("ca.pem"), pem).unwrap();
        let issuer = Issuer::new(authority, key);
        let key = KeyPair::generate().unwrap();
        let own = CertificateParams::new(vec!["127.0.0.1".into(), "localhost".into()]).unwrap();
        let own = own.signed_by(&key, &issuer).unwrap();
        std::fs::write(folder.path().join("own.pem"), own.pem()).unwrap();
        std::fs::write(folder.path().join("own.key"), key.serialize_pem()).unwrap();
        Self { folder }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }
}

/// Runs a statement with the `mariadb` client, which requires TLS and verifies the server against
/// the CA.
fn told(running: &Running, certificates: &Certificates, sql: &str) -> String {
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
        .arg(certificates.file("ca.pem"))
        .args(["--ssl-verify-server-cert", "bank", "-e", sql])
        .output()
        .unwrap();
    let said = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    assert!(output.status.success(), "{}", said(&output.stderr));
    said(&output.stdout)
}

#[test]
#[ignore = "needs a database server"]
fn both_sides_have_tls() {
    let certificates = Certificates::new();
    let (own, key, ca) = (
        certificates.file("own.pem"),
        certificates.file("own.key"),
        certificates.file("ca.pem"),
    );
    let options = format!(
        "--ssl-cert={} --ssl-key={} --ssl-ca={}",
        own.display(),
        key.display(),
        ca.display()
    );
    let server = Server::with(&options);
    let tls = || ServerTls::from_files(&own, &key, None).unwrap();
    for count in [1, 2] {
        // One server under two names counts as two data sources.
        let addresses = vec![server.address(); count];
        let change = |text: String| {
            let wanted = format!("?sslMode=VERIFY_IDENTITY&serverSslCert={}", ca.display());
            let text = text.replace("?useSSL=false", &wanted);
            match count {
                1 => alone(text),
                _ => text,
            }
        };
        let mut client = server.client("");
        client.recreate("tls");
        let running = Running::with(&addresses, "tls", change, Some(tls()));
        let version = told(
            &running,
            &certificates,
            "SHOW SESSION STATUS LIKE 'Ssl_version'",
        );
        assert!(version.contains("TLSv1"), "{count}: {version}");
        // Clients without TLS can also connect.
        assert_eq!(running.client().text("SELECT 1"), "1");
    }
}

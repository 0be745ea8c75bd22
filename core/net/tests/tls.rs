#![allow(clippy::unwrap_used, reason = "helpers of tests")]
//! Tests of TLS and mutual TLS with generated certificates.

use std::path::{Path, PathBuf};
use std::time::Duration;

use diwan_core_net::bolt::{Client, ClientOptions, SessionOptions};
use diwan_core_net::{ClientTls, Server, ServerOptions, ServerTls, WithoutTls};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustls::HandshakeKind;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::support;
use crate::support::*;

struct TestCa {
    directory: PathBuf,
    issuer: Issuer<'static, KeyPair>,
}

impl TestCa {
    fn new(name: &str) -> Self {
        let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
        std::fs::create_dir_all(&directory).unwrap();

        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        std::fs::write(
            directory.join("ca.pem"),
            params.self_signed(&key).unwrap().pem(),
        )
        .unwrap();

        Self {
            directory,
            issuer: Issuer::new(params, key),
        }
    }

    fn file_path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// Issues a certificate and returns the paths of the certificate and its key.
    fn issue_certificate(&self, name: &str) -> (PathBuf, PathBuf) {
        let key = KeyPair::generate().unwrap();
        let certificate = CertificateParams::new(vec![name.into()])
            .unwrap()
            .signed_by(&key, &self.issuer)
            .unwrap();

        let chain_file = self.file_path(&format!("{name}.pem"));
        let key_file = self.file_path(&format!("{name}.key"));
        std::fs::write(&chain_file, certificate.pem()).unwrap();
        std::fs::write(&key_file, key.serialize_pem()).unwrap();
        (chain_file, key_file)
    }
}

fn start_tls_server(authority: &TestCa, mutual: bool) -> Server {
    let (chain, key) = authority.issue_certificate("localhost");
    let ca = authority.file_path("ca.pem");
    let tls = ServerTls::from_files(&chain, &key, mutual.then_some(&*ca)).unwrap();
    support::start_bolt_server(
        ServerOptions {
            tls: Some(tls),
            ..ServerOptions::default()
        },
        SessionOptions::default(),
    )
}

fn connect_client(server: &Server, tls: Option<ClientTls>) -> Client {
    Client::connect(
        server.local_addr(),
        ClientOptions {
            tls,
            ..ClientOptions::default()
        },
    )
    .unwrap()
}

#[tokio::test]
async fn tls_serves_calls_and_rejects_plaintext_and_untrusted_certificates() {
    let trusted_ca = TestCa::new("tls");
    let other_ca = TestCa::new("tls-other");
    let server = start_tls_server(&trusted_ca, false);

    let trusting =
        ClientTls::from_files(&trusted_ca.file_path("ca.pem"), "localhost", None).unwrap();
    let big = vec![9; 3_000_000];
    assert!(
        call_action(connect_client(&server, Some(trusting)).peer(), "echo", &big).await == Ok(big)
    );

    let plain = call_action(connect_client(&server, None).peer(), "echo", b"x").await;
    assert!(plain.is_err(), "{plain:?}");

    let untrusting =
        ClientTls::from_files(&other_ca.file_path("ca.pem"), "localhost", None).unwrap();
    let error = call_action(
        connect_client(&server, Some(untrusting)).peer(),
        "echo",
        b"x",
    )
    .await
    .unwrap_err();
    assert!(
        error.to_string().contains("invalid peer certificate"),
        "{error}"
    );

    let misnamed =
        ClientTls::from_files(&trusted_ca.file_path("ca.pem"), "elsewhere", None).unwrap();
    let error = call_action(connect_client(&server, Some(misnamed)).peer(), "echo", b"x")
        .await
        .unwrap_err();
    assert!(error.to_string().contains("not valid for name"), "{error}");
}

#[tokio::test]
async fn mutual_tls_requires_a_certificate_from_the_trusted_ca() {
    let trusted_ca = TestCa::new("mtls");
    let other_ca = TestCa::new("mtls-other");
    let server = start_tls_server(&trusted_ca, true);
    let ca = trusted_ca.file_path("ca.pem");

    let (chain, key) = trusted_ca.issue_certificate("a-client");
    let valid_identity = ClientTls::from_files(&ca, "localhost", Some((&chain, &key))).unwrap();
    assert_eq!(
        call_action(
            connect_client(&server, Some(valid_identity)).peer(),
            "echo",
            b"x"
        )
        .await,
        Ok(b"x".to_vec())
    );

    let (chain, key) = other_ca.issue_certificate("a-client");
    let untrusted_identity = ClientTls::from_files(&ca, "localhost", Some((&chain, &key))).unwrap();
    assert!(
        call_action(
            connect_client(&server, Some(untrusted_identity)).peer(),
            "echo",
            b"x"
        )
        .await
        .is_err()
    );

    let no_identity = ClientTls::from_files(&ca, "localhost", None).unwrap();
    assert!(
        call_action(
            connect_client(&server, Some(no_identity)).peer(),
            "echo",
            b"x"
        )
        .await
        .is_err()
    );
}

#[test]
fn errors_name_the_unusable_file() {
    let missing = Path::new("no/such/file.pem");
    let error = ServerTls::from_files(missing, missing, None)
        .unwrap_err()
        .to_string();
    assert!(error.starts_with("no/such/file.pem: "), "{error}");

    let empty = Path::new(env!("CARGO_TARGET_TMPDIR")).join("empty.pem");
    std::fs::write(&empty, "").unwrap();
    let error = ClientTls::from_files(&empty, "localhost", None)
        .unwrap_err()
        .to_string();
    assert!(
        error.ends_with("empty.pem: the file contains no certificate"),
        "{error}"
    );
}

#[tokio::test]
async fn a_plaintext_client_may_be_idle_before_its_first_request_if_tls_is_optional() {
    let (chain, key) = TestCa::new("idle-plaintext").issue_certificate("localhost");
    let handshake_timeout = Duration::from_millis(20);
    let options = ServerOptions {
        tls: Some(ServerTls::from_files(&chain, &key, None).unwrap()),
        without_tls: WithoutTls::Serve,
        handshake_timeout,
        ..ServerOptions::default()
    };
    let server = support::start_bolt_server(options, SessionOptions::default());

    let mut raw = RawClient::connect(server.local_addr()).await;
    tokio::time::sleep(10 * handshake_timeout).await;
    assert!(raw.is_alive().await);
}

#[tokio::test]
async fn a_session_is_not_resumed_where_a_client_certificate_could_have_expired() {
    let authority = TestCa::new("resumption");
    let ca = authority.file_path("ca.pem");
    let (chain, key) = authority.issue_certificate("localhost");
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();

    for (client_ca, expected) in [
        (None, HandshakeKind::Resumed),
        (Some(&*ca), HandshakeKind::Full),
    ] {
        let server = ServerTls::from_files(&chain, &key, client_ca).unwrap();
        let client = ClientTls::from_files(&ca, "localhost", Some((&chain, &key))).unwrap();
        let exchange = async || {
            let outgoing = tokio::net::TcpStream::connect(listener.local_addr().unwrap())
                .await
                .unwrap();
            let incoming = listener.accept().await.unwrap().0;
            let (accepted, connected) =
                tokio::join!(server.accept(incoming), client.connect(outgoing));

            // The client receives its tickets with the first data.
            let mut accepted = accepted.unwrap();
            let mut connected = connected.unwrap();
            accepted.write_u8(1).await.unwrap();
            connected.read_u8().await.unwrap();
            connected.get_ref().1.handshake_kind()
        };

        exchange().await;
        assert_eq!(exchange().await, Some(expected));
    }
}

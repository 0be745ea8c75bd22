//! Access checks must judge the path, the address and the certificate that are really used.

use diwan_core_net::{ClientTls, Pem};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::web::{
    WebProxy, check_setup, cluster_config, json_echo_host, start_http1_host, with_timeout,
};

fn token_filter(rules: Value) -> Value {
    let keys = json!({ "keys": [{ "kty": "oct", "k": "c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0" }] });
    let provider = json!({ "local_jwks": { "inline_string": keys.to_string() } });
    json!({ "type": "jwt_authn", "config": { "providers": { "p": provider }, "rules": rules } })
}

#[tokio::test]
async fn ambiguous_paths_are_normalized_or_rejected_before_forwarding() {
    // The host echoes the target that it receives.
    let host = start_http1_host(|request| hyper::Response::new(request.uri().to_string())).await;
    let token = json!({ "provider_name": "p" });
    let web = WebProxy::start(&json!({
        "clusters": [cluster_config("app", &[host])],
        "filters": [token_filter(json!([
            { "match": { "prefix": "/admin/help/" } },
            { "match": { "prefix": "/admin/" }, "requires": token },
            { "match": { "path": "/graphql" }, "requires": token },
        ]))],
        "routes": [
            { "match": { "regex": "^/internal/[a-z]+$" }, "direct_response": { "status": 403 } },
            { "match": { "variables": [{ "name": "x-mosn-path", "value": "/env" }] }, "direct_response": { "status": 403 } },
            { "match": { "prefix": "/files" }, "route": { "cluster_name": "app", "prefix_rewrite": "/static/" } },
            { "route": { "cluster_name": "app" } },
        ],
    }));

    // These unusual paths affect no rule, so they are forwarded unchanged.
    for target in [
        "/a%2Fb",
        "/a//b",
        "/cart;jsessionid=1",
        "/%E8%AE%A2/%D6%D0/a%20b",
        "/%61/100%25",
        "/a..b?c=/../",
    ] {
        assert_eq!(web.get(target, &[]).await.text(), target);
    }

    for (target, expected) in [
        // The canonical spelling is unambiguous, and is forwarded instead.
        ("/graphql/../open/?a=1", "/open/?a=1"),
        ("/admin/users/%2e%2E/help/a%2Fb", "/admin/help/a%2Fb"),
        ("/admin/%68elp/", "/admin/help/"),
        ("/admin//help/", "/admin/help/"),
        // Some servers would interpret these as a protected path.
        ("/admin/users;%2f..%2f..%2fopen%2f", "400"),
        ("/admin;a=1/users", "400"),
        ("/;/admin/users", "400"),
        ("/open/..;/admin/users", "400"),
        ("/open/..%5Cadmin/users", "400"),
        ("/admin/help%2Fusers", "400"),
        ("/graphql%00", "400"),
        ("/internal/keys;1", "400"),
        ("/files../admin/users", "400"),
        // Other spellings of a protected path are subject to its rule.
        ("//%61dmin/users", "401"),
        ("/ADMIN/users", "401"),
        ("/admin", "401"),
        ("/graphql/", "401"),
        ("/Internal/keys/", "403"),
        ("/ENV/", "403"),
    ] {
        let reply = web.get(target, &[]).await;
        let outcome = if reply.status == 200 {
            reply.text()
        } else {
            reply.status.to_string()
        };
        assert_eq!(outcome, expected, "{target}");
    }
}

#[tokio::test]
async fn only_the_configured_hops_are_trusted() {
    // Each case has the filter's settings, the `X-Forwarded-For` lines and the expected status. The
    // filter denies 192.0.2.0/24, and any request whose address it cannot determine.
    let cases: [(Value, &[&str], u16); 14] = [
        (json!({ "trusted_proxies": [] }), &["192.0.2.1"], 200),
        (json!({ "trusted_proxies": null }), &["192.0.2.1"], 200),
        (json!({}), &[], 200),
        (json!({}), &["10.0.0.1:4000"], 200),
        (json!({}), &["[::ffff:192.0.2.1]:4000"], 403),
        (json!({}), &["unknown"], 403),
        (json!({}), &["10.0.0.1, 10.0.0.2"], 403),
        (
            json!({ "trusted_hops": 1 }),
            &["10.0.0.1", "192.0.2.1"],
            403,
        ),
        (json!({ "trusted_hops": 1 }), &["192.0.2.1, 10.0.0.1"], 200),
        (
            json!({ "trusted_hops": 2 }),
            &["10.0.0.1, 192.0.2.1, 10.0.0.2"],
            403,
        ),
        (json!({ "trusted_hops": 2 }), &["10.0.0.1"], 403),
        (json!({ "trusted_proxies": ["127.0.0.1"] }), &[], 403),
        (
            json!({ "trusted_proxies": ["127.0.0.1"] }),
            &["192.0.2.1"],
            403,
        ),
        (
            json!({ "trusted_proxies": ["10.0.0.9"] }),
            &["192.0.2.1"],
            200,
        ),
    ];

    for (mut config, lines, expected) in cases {
        config["header"] = "x-forwarded-for".into();
        config["ips"] = json!([{ "action": "deny", "addrs": ["192.0.2.0/24"] }]);
        let web = WebProxy::with_filters(json!([{ "type": "ip_access", "config": config }])).await;

        let headers: Vec<_> = lines
            .iter()
            .map(|line| ("x-forwarded-for", *line))
            .collect();
        assert_eq!(
            web.get("/", &headers).await.status,
            expected,
            "{config} {lines:?}"
        );
    }
}

#[test]
fn a_restriction_that_cannot_be_enforced_is_an_error() {
    let deny_all = json!({ "ip_access": { "default_action": "deny" } });
    let tcp = |config: Value| json!({ "proxy": { "fallback_for_unknown_protocol": true }, "network_filter": { "type": "tcp_proxy", "config": config } });

    for setup in [
        json!({ "filters": [{ "type": "rbac" }] }),
        json!({ "routes": [{ "match": { "prefx": "/public" }, "route": { "cluster_name": "app" } }] }),
        json!({ "routes": [{ "match": { "prefix": "/", "variables": [{ "name": "downstream_remote_address", "regex": "^10" }] }, "direct_response": {} }] }),
        json!({ "filters": [{ "type": "ip_acess", "config": { "ips": [{ "addrs": ["10.0.0.1"] }] } }] }),
        json!({ "filters": [{ "type": "ip_access", "config": { "defaultAction": "deny" } }] }),
        json!({ "routes": [{ "route": { "cluster_name": "app" }, "per_filter_config": deny_all }] }),
        json!({ "routes": [{ "match": { "dsl_expressions": [{ "expression": "size(a) > 1" }] }, "direct_response": { "status": 403 } }] }),
        json!({ "virtual_hosts": [{ "domains": ["*"], "per_filter_config": deny_all }] }),
        json!({ "virtual_hosts": [{ "domains": ["*"], "require_tls": "ALL" }] }),
        tcp(
            json!({ "cluster": "app", "routes": [{ "cluster": "app", "source_addrs": ["10.0.0.0/8"] }] }),
        ),
        tcp(json!({ "routes": [{ "cluster": "app", "sources": ["10.0.0.0/8"] }] })),
    ] {
        let errors = check_setup(&setup)
            .expect_err(&setup.to_string())
            .to_string();
        assert!(errors.contains("cannot enforce"), "{errors}");
    }

    assert!(check_setup(&json!({ "filters": [{ "type": "grpc_metric" }] })).is_ok());
}

struct TestAuthority(CertifiedIssuer<'static, KeyPair>);

impl TestAuthority {
    fn new(name: &str) -> Self {
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name.push(DnType::CommonName, name);
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(parameters, KeyPair::generate().unwrap()).unwrap())
    }

    /// Returns a certificate and its key.
    fn issue(&self, common_name: &str, alternative_name: &str) -> (String, String) {
        let key = KeyPair::generate().unwrap();
        let mut parameters = CertificateParams::new([alternative_name.to_owned()]).unwrap();
        parameters
            .distinguished_name
            .push(DnType::CommonName, common_name);
        (
            parameters.signed_by(&key, &self.0).unwrap().pem(),
            key.serialize_pem(),
        )
    }

    fn tls_context(&self, common_name: &str, alternative_name: &str, is_required: bool) -> Value {
        let (chain, key) = self.issue(common_name, alternative_name);
        json!({
            "status": true, "cert_chain": chain, "private_key": key, "ca_cert": self.0.pem(),
            "verify_client": is_required, "require_client_cert": is_required,
        })
    }
}

/// Returns the status of a request, or `None` if the handshake is rejected.
async fn status_over_tls(
    web: &WebProxy,
    issuer: Option<&TestAuthority>,
    server_name: &str,
    host: &str,
) -> Option<u16> {
    let (chain, key) = issuer
        .map(|authority| authority.issue("caller", "caller"))
        .unzip();
    let pem = Pem {
        chain: chain.map(Into::into),
        key: key.map(Into::into),
        ..Pem::default()
    };
    let tls = ClientTls::from_pem(&pem, server_name, false).unwrap();

    let mut stream = tls
        .connect(TcpStream::connect(web.addr).await.unwrap())
        .await
        .ok()?;

    let request = format!("GET / HTTP/1.1\r\nHost: {host}\r\n\r\n");
    stream.write_all(request.as_bytes()).await.ok()?;
    let mut start = [0; 12];
    with_timeout(stream.read_exact(&mut start)).await.ok()?;
    String::from_utf8_lossy(&start[9..]).parse().ok()
}

#[tokio::test]
async fn each_server_name_has_its_own_client_certificate_policy() {
    let staff = TestAuthority::new("staff");
    let partners = TestAuthority::new("partners");
    // This context requires a certificate for a name that the first one's wildcard also matches.
    let mut shadowed = staff.tls_context("*.www.test", "*.www.test", true);
    shadowed["server_name"] = "ops.www.test".into();

    let routes = json!([{ "route": { "cluster_name": "app" } }]);
    let web = WebProxy::start(&json!({
        "clusters": [cluster_config("app", &[json_echo_host().await])],
        "virtual_hosts": [{ "domains": ["admin.test", "alias"], "routers": routes }, { "domains": ["*"], "routers": routes }],
        "tls": [
            staff.tls_context("www.test", "*.www.test", false),
            staff.tls_context("admin.test", "alias.invalid", true),
            partners.tls_context("partner.test", "*.partner.test", true),
            shadowed,
        ],
    }));

    // Each case has the issuer of the client certificate, the TLS server name and the Host header.
    // `None` is a failed handshake. 421 rejects a host that has another certificate policy.
    for (issuer, server_name, host, expected) in [
        (None, "www.test", "www.test", Some(200)),
        (None, "127.0.0.1", "127.0.0.1", Some(200)),
        (None, "admin.test", "admin.test", None),
        (None, "ops.www.test", "ops.www.test", None),
        (Some(&partners), "admin.test", "admin.test", None),
        (Some(&staff), "admin.test", "admin.test", Some(200)),
        (Some(&staff), "admin.test", "alias", Some(200)),
        (Some(&staff), "a.partner.test", "a.partner.test", None),
        (
            Some(&partners),
            "a.partner.test",
            "a.partner.test",
            Some(200),
        ),
        (Some(&partners), "a.partner.test", "admin.test", Some(421)),
        (None, "www.test", "ADMIN.test.:443", Some(421)),
        (None, "www.test", "alias", Some(421)),
    ] {
        let status = status_over_tls(&web, issuer, server_name, host).await;
        assert_eq!(status, expected, "{server_name} {host}");
    }
}

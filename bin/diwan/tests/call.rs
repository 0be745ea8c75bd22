//! Tests of `diwan call` against a real server.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::process::{Command, Output};

use diwan::Hessian;
use diwan::net::{ClientAuth, ClientTls, Pem, ServerTls};
use diwan::rpc::{Binding, ConsumerOptions, Server, ServiceClient as _};

#[derive(Clone, Debug, Default, PartialEq, Hessian)]
#[hessian(class = "com.x.Order")]
pub struct Order {
    pub id: i64,
    pub skus: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Hessian)]
#[hessian(class = "com.x.ShopException", throwable)]
pub struct ShopException {
    #[hessian(message)]
    pub message: String,
    pub code: i32,
}

impl std::fmt::Display for ShopException {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

#[diwan::service(interface = "com.x.Shop")]
pub trait Shop {
    async fn add(&self, left: i64, right: i64) -> i64;
    async fn order(&self, order: Order) -> Order;
    async fn fail(&self) -> Result<(), ShopException>;
}

struct Service;

impl Shop for Service {
    async fn add(&self, left: i64, right: i64) -> i64 {
        left + right
    }
    async fn order(&self, mut order: Order) -> Order {
        order.skus.reverse();
        order
    }
    async fn fail(&self) -> Result<(), ShopException> {
        Err(ShopException {
            message: "sold out".into(),
            code: 7,
        })
    }
}

fn call_server(server: &Server, arguments: &[&str]) -> (i32, String, String) {
    call_url(&format!("bolt://{}", server.local_addr()), arguments)
}

fn call_url(url: &str, arguments: &[&str]) -> (i32, String, String) {
    let Output {
        status,
        stdout,
        stderr,
    } = Command::new(env!("CARGO_BIN_EXE_diwan"))
        .arg("call")
        .arg(url)
        .args(arguments)
        .output()
        .unwrap();

    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap().trim_end().to_owned();
    (status.code().unwrap(), text(stdout), text(stderr))
}

#[test]
fn results_exceptions_and_usage_errors_have_distinct_output() {
    let server = Server::builder("127.0.0.1:0")
        .workers(1)
        .publish(ShopServer::new(Service))
        .start()
        .unwrap();
    let run_call = |arguments: &[&str]| call_server(&server, arguments);

    // A result goes to standard output. A guessed signature is shown, but a declared one is not.
    let (code, out, err) = run_call(&["com.x.Shop:1.0", "add", "[1, 2]"]);
    assert_eq!(
        (code, out.as_str(), err.as_str()),
        (0, "3", "calling add(int,int)")
    );
    let (code, out, err) = run_call(&["com.x.Shop:1.0", "add(long,long)", r#"[1, 2]"#]);
    assert_eq!((code, out.as_str(), err.as_str()), (0, "3", ""));

    // Objects are written as JSON with a `$class` field in both directions.
    let order = r#"[{"$class": "com.x.Order", "id": {"$long": 9}, "skus": ["a", "b"]}]"#;
    let (code, out, _) = run_call(&["com.x.Shop", "order", order]);
    let response: serde_json::Value = serde_json::from_str(&out).unwrap();
    let expected = serde_json::json!({"$class": "com.x.Order", "id": 9, "skus": ["b", "a"]});
    assert_eq!((code, response), (0, expected));

    let (code, out, err) = run_call(&["com.x.Shop:1.0", "add", "[1, 2]", "--repeat", "50"]);
    assert_eq!((code, out.as_str()), (0, "3"));
    assert!(err.contains("50 sequential calls"), "{err}");

    // An exception of the service has exit code 2.
    let (code, out, err) = run_call(&["com.x.Shop:1.0", "fail"]);
    assert_eq!((code, out.as_str()), (2, ""));
    assert!(
        err.starts_with("exception: com.x.ShopException: sold out\n  code: 7"),
        "{err}"
    );

    // All other failures have exit code 1.
    for (arguments, problem) in [
        (
            &["com.x.Nowhere:1.0", "add", "[1,2]"][..],
            "RPC-020100010: RPC cannot find service: [com.x.Nowhere:1.0]",
        ),
        (
            &["com.x.Shop:1.0", "subtract", "[1,2]"],
            "RPC-020100011: Cannot find invoke method: [subtract]",
        ),
        (&["com.x.Shop:1.0", "add", "[1]"], "RPC-020100011"),
        (
            &["com.x.Shop:1.0", "add(long,long)", r#"["one","two"]"#],
            "argument 1: \"one\" is not a valid long",
        ),
        (
            &["com.x.Shop:1.0", "add", "1"],
            "arguments must be a JSON array",
        ),
        (
            &["com.x.Shop:1.0", "add(long)", "[1,2]"],
            "the signature has 1 types, but 2 arguments were given",
        ),
        (
            &["com.x.Shop:1.0", "order", r#"[{"$long": "x"}]"#],
            "argument 1: \"x\" is not a valid long",
        ),
    ] {
        let (code, _, err) = run_call(arguments);
        assert_eq!(code, 1, "{arguments:?}");
        assert!(err.contains(problem), "{arguments:?}: {err}");
    }
}

#[test]
fn unreachable_server_is_reported() {
    let server = Server::builder("127.0.0.1:0").workers(1).start().unwrap();
    let addr = server.local_addr();
    drop(server);

    let output = Command::new(env!("CARGO_BIN_EXE_diwan"))
        .args([
            "call",
            &format!("bolt://{addr}"),
            "com.x.Shop:1.0",
            "add",
            "[1,2]",
        ])
        .output()
        .unwrap();

    let err = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(err.contains("not connected: Connection refused"), "{err}");
}

#[test]
fn help_version_and_completions_are_printed() {
    let run = |arguments: &[&str]| {
        let output = Command::new(env!("CARGO_BIN_EXE_diwan"))
            .args(arguments)
            .output()
            .unwrap();
        assert!(output.status.success(), "{arguments:?}");
        String::from_utf8(output.stdout).unwrap()
    };

    assert!(run(&["--help"]).contains("diwan demo"));
    assert!(run(&["help", "call"]).contains("Exit codes:"));
    assert!(run(&["completions", "bash"]).contains("_diwan()"));
    let version = run(&["--version"]);
    assert!(
        version.contains(env!("CARGO_PKG_VERSION")) && version.contains('('),
        "{version}"
    );
}

#[test]
fn the_scheme_selects_the_binding() {
    let server = Server::builder("127.0.0.1:0")
        .workers(1)
        .bindings(Binding::ALL)
        .publish(ShopServer::new(Service))
        .start()
        .unwrap();

    for (scheme, query) in [
        ("dubbo", ""),
        ("tri", ""),
        ("tri", "?variant=sofa"),
        ("rest", ""),
    ] {
        let url = format!("{scheme}://{}{query}", server.local_addr());
        let (code, out, err) = call_url(&url, &["com.x.Shop:1.0", "add", "[1, 2]"]);
        assert_eq!((code, out.as_str()), (0, "3"), "{url}: {err}");

        let order = r#"[{"$class": "com.x.Order", "id": {"$long": 9}, "skus": ["a", "b"]}]"#;
        let (code, out, err) = call_url(&url, &["com.x.Shop:1.0", "order", order]);
        assert_eq!(code, 0, "{url}: {err}");
        let response: serde_json::Value = serde_json::from_str(&out).unwrap();
        assert_eq!(response["skus"], serde_json::json!(["b", "a"]), "{url}");

        let (code, _, err) = call_url(&url, &["com.x.Shop:1.0", "fail"]);
        assert!(code != 0 && err.contains("sold out"), "{url}: {err}");
    }
}

#[tokio::test]
async fn every_binding_works_over_tls() {
    let certificate = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    let pem = Pem {
        ca: Some(certificate.cert.pem().into_bytes()),
        chain: Some(certificate.cert.pem().into_bytes()),
        key: Some(certificate.signing_key.serialize_pem().into_bytes()),
        alpn: vec![b"h2".to_vec()],
    };

    let mut options = ConsumerOptions::default();
    let trusted = Pem {
        ca: pem.ca.clone(),
        ..Pem::default()
    };
    options.connection.tls = Some(ClientTls::from_pem(&trusted, "localhost", true).unwrap());

    let server = Server::builder("127.0.0.1:0")
        .workers(1)
        .bindings(Binding::ALL)
        .tls(ServerTls::from_pem(vec![(None, pem)], ClientAuth::None).unwrap())
        .publish(ShopServer::new(Service))
        .start()
        .unwrap();

    for binding in Binding::ALL {
        let shop = ShopClient::direct(
            &format!("{binding}://{}", server.local_addr()),
            options.clone(),
        )
        .unwrap();
        assert_eq!(shop.add(1, 2).await.unwrap(), 3, "{binding}");
    }
}

//! Tests of sagas whose participants use Dubbo2, Triple and HTTP, and are found in the node's Nacos
//! registry.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Stdio;
use std::sync::Arc;

use diwan::config::{Instance, NacosClient, NacosOptions};
use diwan::hessian::Throwable;
use diwan::rpc::client::Discovery as _;
use diwan::rpc::registry::{Announcement, DubboOptions, DubboRegistry};
use diwan::rpc::server::{Published, ServerBuilder};
use diwan::rpc::{Binding, Server};
use diwan_testkit::{free_host, raw_http_request, wait_timeout};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::support::{diwan, start_on_host};

#[diwan::service(interface = "com.x.Stock")]
trait Stock {
    #[rpc(http = "POST /api/stock/{item}")]
    async fn reserve(&self, item: String, count: i64) -> Result<i64, Throwable>;
}

/// A participant that records its calls under its own name.
struct Recorder(&'static str, Arc<Mutex<Vec<String>>>);

impl Stock for Recorder {
    async fn reserve(&self, item: String, count: i64) -> Result<i64, Throwable> {
        self.1.lock().push(format!("{} {item} {count}", self.0));
        if self.0 == "http" && item == "sold out" {
            return Err(Throwable::new(
                "java.lang.IllegalStateException",
                "no stock",
            ));
        }
        Ok(count + 1)
    }
}

fn order_definition() -> Value {
    let task = |kind: &str, name: &str, method: &str, count: Value, next: Option<&str>| {
        json!({ "Type": "ServiceTask", "ServiceType": kind, "ServiceName": name, "ServiceMethod": method,
            "Input": ["$.[item]", count], "Output": { "count": "$.#root" }, "Next": next })
    };

    let mut states = json!({
        "Dubbo": task("dubbo", "com.x.Stock:1.0:dubbo", "reserve", json!(1), Some("Triple")),
        "Triple": task("tri", "com.x.Stock:1.0:tri", "reserve", json!("$.[count]"), Some("Http")),
        "Http": task("http", "stock/api", "POST /stock/{0}", json!("$.[count]"), Some("Done")),
        "Release": task("dubbo", "com.x.Stock:1.0:dubbo", "reserve", json!(-1), None),
        "Undo": { "Type": "CompensationTrigger", "Next": "Failed" },
        "Done": { "Type": "Succeed" },
        "Failed": { "Type": "Fail", "ErrorCode": "FAILED", "Message": "undone" },
    });

    states["Release"].as_object_mut().unwrap().remove("Next");
    states["Dubbo"]["CompensateState"] = json!("Release");
    states["Http"]["Catch"] = json!([{ "Exceptions": ["org.springframework.web.client.RestClientResponseException"], "Next": "Undo" }]);
    json!({ "Name": "order", "StartState": "Dubbo", "States": states })
}

#[tokio::test]
async fn a_saga_finds_dubbo_triple_and_http_participants_in_a_registry_with_a_login() {
    let root = tempfile::tempdir().unwrap();
    let node = start_node_with_discovery_login(root.path());

    let mut options: NacosOptions = format!("nacos://{}", node.host).parse().unwrap();
    options.login = Some(("saga".into(), "a-long-password".into()));
    let nacos = NacosClient::start(options).unwrap();

    let calls = Arc::<Mutex<Vec<String>>>::default();
    let participant = |name: &'static str, group: &str| -> ServerBuilder {
        let service = Published::from(StockServer::new(Recorder(name, calls.clone())));
        Server::builder("127.0.0.1:0")
            .workers(1)
            .publish(service.unique_id(group))
    };

    // Register one participant for each of Dubbo, Triple and HTTP.
    let mut servers = Vec::new();
    for (name, binding) in [("dubbo", Binding::Dubbo), ("tri", Binding::Triple)] {
        let registry = DubboRegistry::nacos(
            &nacos,
            DubboOptions {
                binding,
                ..DubboOptions::new(name)
            },
        )
        .unwrap();
        servers.push(
            participant(name, name)
                .register_dubbo(&registry, Announcement::default())
                .start()
                .unwrap(),
        );
        let mut providers = registry.subscribe(&format!("com.x.Stock:1.0:{name}"));
        timeout(wait_timeout(), providers.wait_for(|list| !list.is_empty()))
            .await
            .unwrap()
            .unwrap();
    }

    let web = participant("http", "")
        .bindings(&[Binding::Rest])
        .start()
        .unwrap();
    let _registration = nacos.register(
        "stock",
        Instance {
            ip: "127.0.0.1".into(),
            port: web.local_addr().port(),
            ..Instance::default()
        },
    );
    nacos.flush().await.unwrap();

    let post = |path: &str, body: Value| -> Value {
        let request = format!("POST /saga/v1/{path}");
        let headers = "Content-Type: application/json\r\n";
        let (code, body) = raw_http_request(
            &format!("{}:8792", node.host),
            &request,
            headers,
            &body.to_string(),
        )
        .unwrap();
        assert_eq!(code, 200, "{body}");
        serde_json::from_str(&body).unwrap()
    };

    // Runs a saga, and returns it with the calls that it made.
    let run = |item: &str| {
        let saga = post(
            "sagas",
            json!({ "id": item.replace(' ', "-"), "machine": "order", "params": { "item": item }, "wait_ms": 30_000 }),
        );
        (saga, std::mem::take(&mut *calls.lock()))
    };

    post("machines", order_definition());
    let (saga, calls) = run("tea");
    assert_eq!(calls, ["dubbo tea 1", "tri tea 2", "http tea 3"], "{saga}");
    assert_eq!(
        (&saga["status"], &saga["variables"]["count"]),
        (&json!("SU"), &json!(4)),
        "{saga}"
    );

    // If the last step fails, the first one is compensated.
    let (saga, calls) = run("sold out");
    assert_eq!(
        calls[2..],
        ["http sold out 3", "dubbo sold out -1"],
        "{saga}"
    );
    assert_eq!(saga["compensation_status"], "SU", "{saga}");
}

/// Starts a node whose registry needs a login, and creates the user `saga` that its sagas log in
/// as.
fn start_node_with_discovery_login(root: &std::path::Path) -> diwan_testkit::Node {
    let login = root.join("login");
    let settings = root.join("node.toml");
    fs::write(&login, "saga a-long-password").unwrap();
    fs::set_permissions(&login, fs::Permissions::from_mode(0o600)).unwrap();
    fs::write(
        &settings,
        format!("[config]\nlogin = true\n[saga]\ndiscovery_login_file = {login:?}\n"),
    )
    .unwrap();

    let node = start_on_host(
        root,
        &free_host(),
        &["--config", settings.to_str().unwrap()],
    );
    node.wait_for_roles();

    let arguments = [
        "config",
        "users",
        "add",
        "saga",
        "--superuser",
        "--admin",
        &node.admin,
    ];
    let mut adding = diwan()
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    adding
        .stdin
        .take()
        .unwrap()
        .write_all(b"a-long-password\n")
        .unwrap();
    assert!(adding.wait().unwrap().success());

    node
}

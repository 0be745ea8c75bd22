//! Tests of `diwan migrate` against real nodes, and against responses built from Nacos' source.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::process::Stdio;
use std::sync::Arc;

use diwan_testkit::{KillOnDrop, Node, decode_output, eventually, free_host, raw_http_request};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{diwan, start_on_host};

pub(crate) fn start_ready_node(root: &TempDir) -> Node {
    let host = free_host();
    let node = start_on_host(root.path(), &host, &[]);
    node.wait_for_roles();
    node
}

pub(crate) fn nacos_address(node: &Node) -> String {
    format!("{}:8848", node.host)
}

/// Sends `METHOD ROUTE` to version 1 of a node's Open API, and returns the body.
pub(crate) fn nacos_request(node: &Node, request: &str) -> String {
    let request = request.replacen(' ', " /nacos/v1/", 1);
    raw_http_request(&nacos_address(node), &request, "Host: node\r\n", "")
        .unwrap()
        .1
}

/// Returns the instances of a service in `public`, including disabled ones.
pub(crate) fn list_instances(node: &Node, service: &str) -> Vec<Value> {
    let query = format!("serviceName={service}&clusterName=DEFAULT&pageNo=1&pageSize=9");
    let page = nacos_request(node, &format!("GET ns/catalog/instances?{query}"));
    let page: Value = serde_json::from_str(&page).unwrap_or_default();
    page["list"].as_array().cloned().unwrap_or_default()
}

/// The data of a simulated Nacos 2.4.3: a namespace, a configuration with a beta in it, and a disabled
/// persistent instance in `public`.
struct MockNacos {
    content: &'static str,
    weight: f64,
    /// Type of the instance's health check.
    checker: &'static str,
    /// Whether the tenants "" and "public" have different values under one name.
    has_both_publics: bool,
    /// Requests that contain this string fail.
    failing: &'static str,
}

impl MockNacos {
    /// Returns Nacos's response to the request for `target`, or `None` if that request must fail.
    /// The mock has one configuration and one service with one instance.
    ///
    /// Source: the controllers and models in alibaba/nacos:{config,console,naming}.
    fn respond(&self, target: &str) -> Option<Value> {
        let has = |part: &str| target.contains(part);
        let mut config = json!({
            "id": "7", "dataId": "limits.yaml", "group": "PAY", "content": self.content, "md5": null,
            "encryptedDataKey": null, "tenant": "prod", "appName": "shop", "type": null,
        });
        let list_if = |has_entry: bool, entry: Value| Vec::from_iter(has_entry.then_some(entry));

        Some(if has(self.failing) {
            return None;
        } else if has("/console/namespaces") {
            let namespace = |id, name, desc: Value, kind| json!({ "namespace": id, "namespaceShowName": name, "namespaceDesc": desc, "quota": 200, "configCount": 0, "type": kind });
            let all = [
                namespace("", "public", Value::Null, 0),
                namespace("prod", "生产", json!("live"), 2),
            ];
            json!({ "code": 200, "message": null, "data": all })
        } else if has("/auth/users") {
            json!({ "totalCount": 1, "pagesAvailable": 1, "pageItems": [{ "username": "ann" }] })
        } else if has("search=blur") {
            json!({ "totalCount": 1, "pagesAvailable": 1, "pageItems": [{ "tenant": "unlisted" }] })
        } else if has("search=accurate") {
            let is_public = !has("tenant=prod");
            if is_public {
                let tenant = if has("tenant=public") { "public" } else { "" };
                (config["tenant"], config["content"]) =
                    (json!(tenant), json!(format!("a: {tenant}")));
            }
            let items = list_if(!is_public || self.has_both_publics, config);
            json!({ "totalCount": items.len(), "pageNumber": 1, "pagesAvailable": items.len(), "pageItems": items })
        } else if has("show=all") {
            (config["type"], config["desc"], config["configTags"]) =
                (json!("yaml"), json!("why"), json!("a,b"));
            config
        } else if has("beta=true") {
            (config["content"], config["betaIps"]) =
                (json!("a: beta"), json!("127.0.0.9,127.0.0.10"));
            json!({ "code": 200, "message": "query beta ok", "data": config })
        } else if has("/catalog/services") {
            let service = json!({ "name": "db", "groupName": "DEFAULT_GROUP", "clusterCount": 1, "ipCount": 1, "healthyInstanceCount": 1, "triggerFlag": "false" });
            let services = list_if(has("namespaceId=public"), service);
            json!({ "count": services.len(), "serviceList": services })
        } else if has("/catalog/service") {
            let cluster = json!({
                "serviceName": "DEFAULT_GROUP@@db", "name": "DEFAULT", "healthChecker": { "type": self.checker },
                "defaultPort": 80, "defaultCheckPort": 80, "useIPPort4Check": true, "metadata": {},
            });
            json!({ "service": { "name": "db" }, "clusters": list_if(has("%40db"), cluster) })
        } else {
            let instance = json!({
                "instanceId": "127.0.0.5#3306#DEFAULT#DEFAULT_GROUP@@db", "ip": "127.0.0.5", "port": 3306,
                "weight": self.weight, "healthy": true, "enabled": false, "ephemeral": false, "clusterName": "DEFAULT",
                "serviceName": "DEFAULT_GROUP@@db", "metadata": { "role": "primary" }, "instanceHeartBeatInterval": 5000,
            });
            json!({ "list": [instance], "count": 1 })
        })
    }

    /// Serves the data on a free port, and returns the address.
    fn serve(source: Arc<Mutex<Self>>) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();

        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
                let request = head.first().filter(|line| line.starts_with("GET "));
                let body = request.and_then(|line| source.lock().respond(line));
                let status = if body.is_some() {
                    "200 OK"
                } else {
                    "500 Error"
                };
                let body = body.map_or("caused: no connection".to_owned(), |value| {
                    value.to_string()
                });
                let _ = write!(
                    stream,
                    "HTTP/1.1 {status}\r\nConnection: close\r\n\r\n{body}"
                );
            }
        });
        address
    }
}

#[test]
fn nacos_copy_is_complete_repeatable_and_keeps_target_changes() {
    let root = tempfile::tempdir().unwrap();
    let node = start_ready_node(&root);
    let source = Arc::new(Mutex::new(MockNacos {
        content: "a: 1",
        weight: 2.0,
        checker: "NONE",
        has_both_publics: false,
        failing: "/catalog/instances",
    }));
    let from = MockNacos::serve(source.clone());

    let migrate = |options: &[&str]| {
        let arguments = [
            "migrate",
            "nacos",
            "--from",
            &from,
            "--to",
            &nacos_address(&node),
        ];
        let (code, out, err) =
            decode_output(diwan().args(arguments).args(options).output().unwrap());
        (code, out + &err)
    };
    let assert_migration = |options: &[&str], code: i32, text: &str| {
        let result = migrate(options);
        assert!(
            result.0 == code && result.1.contains(text),
            "{options:?}: {result:?}"
        );
    };

    let key = "cs/configs?tenant=prod&group=PAY&dataId=limits.yaml";
    let read = |query: &str| nacos_request(&node, &format!("GET {key}{query}"));

    // The last request of the comparison fails.
    assert_migration(&[], 1, "returned status 500");
    source.lock().failing = "no request";
    assert_migration(&["--dry-run"], 0, "would make 4 changes");
    assert_eq!(node.get("/config/v1/items")["items"], json!([]));

    // A real run copies every field, and a second run changes nothing.
    assert_migration(&[], 0, "Made 4 changes");
    assert!(nacos_request(&node, "GET console/namespaces").contains("生产"));
    let details: Value = serde_json::from_str(&read("&show=all")).unwrap();
    let fields = ["content", "type", "appName", "desc", "configTags"].map(|field| &details[field]);
    assert_eq!(fields, ["a: 1", "yaml", "shop", "why", "a,b"]);
    assert!(read("&beta=true").contains("127.0.0.10"));
    let copy = &list_instances(&node, "db")[0];
    let fields =
        ["/weight", "/enabled", "/ephemeral", "/metadata/role"].map(|field| copy.pointer(field));
    assert_eq!(json!(fields), json!([2.0, false, false, "primary"]));
    assert!(nacos_request(&node, "GET ns/catalog/service?serviceName=db").contains("NONE"));
    assert_migration(&[], 0, "Made 0 changes");

    // Changes at the source are copied.
    *source.lock() = MockNacos {
        content: "a: 2",
        weight: 3.0,
        checker: "NONE",
        has_both_publics: false,
        failing: "no request",
    };
    assert_migration(&[], 0, "Made 2 changes");

    // Changes at the target are reported and kept, unless `--overwrite` is given.
    for (edit, finding) in [
        (
            format!("POST {key}&content=mine"),
            "limits.yaml: changed on the target",
        ),
        (
            format!("DELETE {key}"),
            "limits.yaml: deleted on the target",
        ),
    ] {
        nacos_request(&node, &edit);
        assert_migration(&[], 1, finding);
        assert_ne!(read(""), "a: 2");
        assert_migration(&["--overwrite"], 0, "Made 1 change");
        assert_eq!(read(""), "a: 2");
    }

    let instance = "ns/instance?serviceName=db&ip=127.0.0.5&port=3306&ephemeral=false";
    nacos_request(&node, &format!("PUT {instance}&weight=9"));
    assert_migration(&[], 1, "127.0.0.5:3306: changed on the target");
    assert_migration(&["--overwrite"], 0, "Made 1 change");
    assert_eq!(list_instances(&node, "db")[0]["weight"], 3.0);

    // Invalid content is copied with a warning. The dry run predicts that blank content is not.
    source.lock().content = "a: [";
    assert_migration(
        &["--dry-run"],
        0,
        "warning: applications may fail to load it",
    );
    assert_migration(&[], 0, "warning: applications may fail to load it");
    assert_eq!(read(""), "a: [");
    source.lock().content = " ";
    assert_migration(
        &["--dry-run"],
        0,
        "would leave 1 difference, and exit with 1",
    );
    assert_migration(&[], 1, "not copied: the content is blank");

    // A health check that Diwan lacks is named in every run, like the users and the history.
    source.lock().content = "a: [";
    source.lock().checker = "MYSQL";
    for omission in [
        "db/DEFAULT: left out: its MYSQL",
        "user ann: left out",
        "namespace unlisted: left out",
        "earlier releases",
    ] {
        assert_migration(&[], 0, omission);
    }

    // The namespaces "" and "public" have different values under one name.
    source.lock().has_both_publics = true;
    assert_migration(
        &[],
        1,
        "public/PAY/limits.yaml: not copied: the source has different values",
    );
}

#[test]
fn following_copies_changes_mirrors_instances_and_survives_an_outage() {
    let root = tempfile::tempdir().unwrap();
    let mut source = start_ready_node(&root);
    let target = start_ready_node(&root);
    let config = |id: &str| format!("cs/configs?group=g&dataId={id}");
    // These instances send no heartbeats.
    let instance = |service: &str, port: u16| {
        let metadata = "preserved.heart.beat.timeout=900000,preserved.ip.delete.timeout=900000";
        format!("ns/instance?serviceName={service}&ip=127.0.0.5&port={port}&metadata={metadata}")
    };

    for id in ["changed", "deleted", "edited"] {
        nacos_request(&source, &format!("POST {}&content=old", config(id)));
    }
    nacos_request(
        &source,
        &format!("POST {}", instance("seata-server", 18_091)),
    );
    nacos_request(&source, &format!("POST {}", instance("orders", 1)));
    nacos_request(&target, &format!("POST {}", instance("orders", 2)));

    let warnings = root.path().join("warnings");
    let mut follow = diwan();
    follow.args(["migrate", "nacos", "--follow", "--interval", "50ms"]);
    follow.args([
        "--from",
        &nacos_address(&source),
        "--to",
        &nacos_address(&target),
    ]);
    follow
        .stdout(Stdio::null())
        .stderr(fs::File::create(&warnings).unwrap());
    let _follower = KillOnDrop(follow.spawn().unwrap());

    // Each instance as its port, negated for a mirror.
    let ports = |node: &Node| {
        let mut ports = Vec::from_iter(list_instances(node, "orders").iter().map(|entry| {
            let is_mirror = entry["metadata"]["diwan.mirrored"] == "true";
            entry["port"].as_i64().unwrap() * if is_mirror { -1 } else { 1 }
        }));
        ports.sort_unstable();
        ports
    };

    // Each side mirrors the other's instance. Seata's coordinator is not mirrored.
    eventually("both mirrors", || {
        ports(&source) == [-2, 1] && ports(&target) == [-1, 2]
    });
    assert!(
        !json!(list_instances(&target, "seata-server"))
            .to_string()
            .contains("18091")
    );

    let read = |id: &str| nacos_request(&target, &format!("GET {}", config(id)));

    // Changes and deletions are followed, but a value that was edited on the target is kept.
    nacos_request(&target, &format!("POST {}&content=mine", config("edited")));
    nacos_request(&source, &format!("DELETE {}", config("edited")));
    nacos_request(&source, &format!("DELETE {}", config("deleted")));
    nacos_request(&source, &format!("POST {}&content=new", config("changed")));
    eventually("the changes", || {
        read("changed") == "new" && read("deleted").contains("not exist")
    });
    assert_eq!(read("edited"), "mine");

    nacos_request(&target, &format!("DELETE {}", instance("orders", 2)));
    eventually("the removal of a mirror", || ports(&source) == [1]);

    // While the source is down, the follower warns and removes nothing.
    source.kill();
    eventually("both warnings", || {
        let text = fs::read_to_string(&warnings).unwrap();
        text.contains("cannot copy configurations") && text.contains("cannot mirror instances")
    });
    assert_eq!((&*read("changed"), ports(&target)), ("new", vec![-1]));
}

#[test]
fn an_apollo_export_is_served_with_the_existing_key_behind_a_login() {
    use crate::access::node::{LoginNode, PASSWORD, apollo_signature};

    let root = tempfile::tempdir().unwrap();
    let node = LoginNode::start(root.path(), "[config]\nlogin = true\n", &[]);
    node.add_user("ann", json!({ "role": "operator" }), &[]);

    let write = |name: &str, content: &[u8]| {
        fs::write(root.path().join(name), content).unwrap();
        root.path().join(name).to_str().unwrap().to_owned()
    };
    // The application `shop` overrides one key of the public namespace `db` of `base`.
    let entries = [
        (
            "base+db.appnamespace.metadata",
            r#"{"name":"db","appId":"base","isPublic":true}"#,
        ),
        (
            "bob/base/PRO/base+default+db.properties",
            r#"[{"key":"z","value":"1"},{"key":"a","value":"1"}]"#,
        ),
        (
            "bob/shop/PRO/shop+default+db.properties",
            r#"[{"key":"a","value":"配置"}]"#,
        ),
    ];

    let entries = entries.map(|(name, content)| (name.to_owned(), content.into()));
    let export = write("export.zip", &diwan_wire_zip::write(&entries).unwrap());
    let keys = write("keys", b"AppId\tSecret\nshop\texisting\n");

    // The import needs a valid login, and is idempotent.
    for (password, code, text) in [
        ("wrong", 1, "status 403"),
        (PASSWORD, 0, "Made 3 changes"),
        (PASSWORD, 0, "Made 0 changes"),
    ] {
        let to = nacos_address(&node.server);
        let password = write("password", password.as_bytes());
        let target = [
            "--to",
            &to,
            "--to-user",
            "ann",
            "--to-password-file",
            &password,
        ];
        let import = ["migrate", "apollo", &export, "--access-keys", &keys];
        let result = node.server.cli(&[&import[..], &target].concat());
        assert!(
            result.0 == code && (result.1.clone() + &result.2).contains(text),
            "{result:?}"
        );
    }

    // A client that signs with its existing key gets the merged namespace.
    let path = "/configfiles/json/shop/default/db";
    let signature = apollo_signature("shop", "existing", path, 0).into_iter();
    let headers: String = signature
        .map(|(name, value)| format!("{name}: {value}\r\n"))
        .collect();
    let response = raw_http_request(
        &node.address("config.apollo"),
        &format!("GET {path}"),
        &headers,
        "",
    );
    assert_eq!(response.unwrap().1, r#"{"z":"1","a":"配置"}"#);
}

//! Network proxies that take their file and their hosts from a node.

use std::path::Path;

use diwan::config::{Instance, Key, NacosClient, Registration};
use diwan::rpc::Server;
use diwan::rpc::registry::{Announcement, DubboOptions, DubboRegistry, Levels};
use diwan_testkit::{Node, Process, eventually, eventually_value, free_host, raw_http_request};
use serde_json::{Value, json};

use crate::support::{diwan, node_builder, start_on_host};

const GATEWAY_CONFIG: &str = "DIWAN_MESH/edge.yaml";

/// Returns a file in which `/NAME` leads to the cluster of that name, and `/` returns `version`.
pub fn gateway_file(address: &str, version: &str, clusters: &[Value], filters: Value) -> Value {
    let routes = clusters.iter().map(|cluster| {
        let name = cluster["name"].as_str().unwrap();
        json!({ "match": { "prefix": format!("/{name}") }, "route": { "cluster_name": name, "prefix_rewrite": "/who" } })
    });
    let routes: Vec<_> = routes
        .chain([json!({ "direct_response": { "body": version } })])
        .collect();
    let proxy = json!({ "type": "proxy", "config": { "downstream_protocol": "Http1", "router_config_name": "r" } });

    json!({
        "servers": [{
            "processor": 1,
            "routers": [{ "router_config_name": "r", "virtual_hosts": [{ "domains": ["*"], "routers": routes }] }],
            "listeners": [{ "address": address, "bind_port": true, "filter_chains": [{ "filters": [proxy] }], "stream_filters": filters }],
        }],
        "cluster_manager": { "clusters": clusters },
    })
}

pub fn publish_file(node: &Node, root: &Path, content: &Value, options: &[&str]) {
    let path = root.join("edge.yaml");
    std::fs::write(&path, content.to_string()).unwrap();
    node.cli_ok(
        &[
            &["config", "put", GATEWAY_CONFIG, path.to_str().unwrap()],
            options,
        ]
        .concat(),
    );
}

pub fn start_proxy(node: &Node, root: &Path, name: &str, options: &[&str]) -> Process {
    let mut command = diwan();
    command
        .args([
            "mesh", "--node", &node.host, "--group", "edge", "--name", name,
        ])
        .args(options);
    Process::spawn(
        command.arg("--state").arg(root.join(name)),
        &root.join(format!("{name}.log")),
    )
    .unwrap()
}

#[track_caller]
pub fn wait_for_body(address: &str, request: &str, expected: &str) {
    eventually_value(
        || raw_http_request(address, request, "", ""),
        |reply| *reply == Some((200, expected.to_owned())),
    );
}

#[diwan::service(interface = "com.x.Shop")]
trait Shop {
    async fn who(&self, numbers: Vec<i64>) -> String;
}

struct NamedProvider(&'static str);

impl Shop for NamedProvider {
    async fn who(&self, numbers: Vec<i64>) -> String {
        format!("{}{numbers:?}", self.0)
    }
}

pub fn transcoder_filters(kind: &str) -> Value {
    let method = json!({
        "path": "/who", "service": "com.x.Shop", "method": "who(java.util.List<java.lang.Long>)", "parameters": ["n"],
        "http_methods": ["GET"], "version": (kind == "json2dubbo").then_some("1.0"),
    });
    json!([{ "type": "transcoder", "config": { "type": kind, "methods": [method] } }])
}

pub fn connect_to(node: &Node, namespace: &str) -> NacosClient {
    NacosClient::start(
        format!("{}?namespace={namespace}", node.host)
            .parse()
            .unwrap(),
    )
    .unwrap()
}

fn start_instance(
    client: &NacosClient,
    service: Key,
    name: &'static str,
) -> (Server, Registration) {
    let server = Server::builder("127.0.0.1:0")
        .workers(1)
        .publish(ShopServer::new(NamedProvider(name)))
        .start()
        .unwrap();

    let instance = Instance {
        ip: "127.0.0.1".to_owned(),
        port: server.local_addr().port(),
        ..Instance::default()
    };
    (server, client.register(service, instance))
}

#[test]
fn a_proxy_keeps_its_last_good_file_and_hosts_while_the_node_is_down() {
    let temporary = tempfile::tempdir().unwrap();
    let root = temporary.path();
    let mut node = start_on_host(root, &free_host(), &[]);
    node.wait_for_roles();
    let address = format!("{}:2045", node.host);

    let production = connect_to(&node, "prod");
    let first = start_instance(&production, Key::new("SHOP", "orders"), "first");
    let _other_group = start_instance(&production, "orders".into(), "wrong");
    let _sofa = start_instance(
        &connect_to(&node, "sofa-rpc"),
        "com.x.Shop:DEFAULT".into(),
        "sofa",
    );

    let clusters = [
        json!({ "name": "orders", "type": "REGISTRY", "namespace": "prod", "group": "SHOP", "service": "orders" }),
        json!({ "name": "sofa", "type": "REGISTRY", "discovery": "sofarpc" }),
    ];
    let file = |version| {
        gateway_file(
            &address,
            version,
            &clusters,
            transcoder_filters("json2bolt"),
        )
    };

    // The proxy waits for its first file.
    let mut proxy = start_proxy(&node, root, "a", &[]);
    node.wait_for_text("GET /registry/v1/proxies", "does not exist");
    publish_file(&node, root, &file("one"), &[]);
    wait_for_body(&address, "GET /orders?n=1&n=2", r#""first[1, 2]""#);
    wait_for_body(&address, "GET /sofa?n=1", r#""sofa[1]""#);

    // A port that is in use is found only after the file has been parsed.
    let mut invalid = file("two");
    invalid["admin"] =
        json!({ "address": { "socket_address": { "address": node.host, "port_value": 8848 } } });
    publish_file(&node, root, &invalid, &[]);
    node.wait_for_text("GET /registry/v1/proxies", "cannot open the admin");
    assert_eq!(
        raw_http_request(&address, "GET /", "", "").unwrap().1,
        "one"
    );

    // The CLI shows the accepted release, the rejected one, the healthy hosts and the routes.
    let proxy_details = node.cli_ok(&["mesh", "proxies", "a"]);
    for expected in [
        "#1",
        "#2",
        "2/2",
        "/orders*",
        &first.0.local_addr().to_string(),
    ] {
        assert!(
            proxy_details.contains(expected),
            "{expected}: {proxy_details}"
        );
    }

    eventually("the file and both lists to be saved", || {
        let files = std::fs::read_dir(root.join("a")).unwrap().flatten();
        files
            .filter(|file| file.path().extension().unwrap() == "state")
            .count()
            == 3
    });

    // A proxy that restarts while the node is down serves from its saved state.
    node.kill();
    proxy.kill();
    let _proxy = start_proxy(&node, root, "a", &[]);
    wait_for_body(&address, "GET /", "one");
    for service in ["orders", "sofa"] {
        assert_eq!(
            raw_http_request(&address, &format!("GET /{service}?n=1"), "", "")
                .unwrap()
                .0,
            200
        );
    }

    // Once the node is back, the proxy follows the changes of both the file and the instances.
    drop(first);
    let _second = start_instance(&production, Key::new("SHOP", "orders"), "second");
    node.restart();
    node.wait_for_roles();
    publish_file(&node, root, &file("three"), &[]);
    wait_for_body(&address, "GET /", "three");
    wait_for_body(&address, "GET /orders?n=1", r#""second[1]""#);
}

#[test]
fn a_proxy_needs_its_grants_and_follows_a_gray_release() {
    let temporary = tempfile::tempdir().unwrap();
    let root = temporary.path();
    let node = node_builder()
        .env("DIWAN__CONFIG__LOGIN", true)
        .start_on_host(&root.join("node"), &free_host());
    node.wait_for_roles();

    // The password file has a byte order mark and a Windows line ending, which are ignored.
    let password = root.join("password");
    std::fs::write(&password, "\u{feff}long enough\r\n").unwrap();
    node.wait_for_ok(
        "PUT /config/v1/users/proxy",
        r#"{"password": "long enough"}"#,
    );
    node.cli_ok(&[
        "config",
        "user",
        "grant",
        "proxy",
        "public/DIWAN_MESH_STATUS",
        "--write",
    ]);

    let [base, gray] = [2045, 2046].map(|port| format!("{}:{port}", node.host));
    publish_file(
        &node,
        root,
        &gateway_file(&base, "base", &[], Value::Null),
        &[],
    );
    publish_file(
        &node,
        root,
        &gateway_file(&gray, "gray", &[], Value::Null),
        &["--label", "zone=east"],
    );

    let _proxies = ["east", "west"].map(|zone| {
        let options = [
            "--user",
            "proxy",
            "--password-file",
            password.to_str().unwrap(),
            "--label",
            &format!("zone={zone}"),
        ];
        start_proxy(&node, root, zone, &options)
    });
    // The user may report the status, but not yet read the file, so the proxies serve nothing.
    node.wait_for_text("GET /registry/v1/proxies", "permissions");
    assert_eq!(raw_http_request(&base, "GET /", "", ""), None);

    node.cli_ok(&["config", "user", "grant", "proxy", "public/DIWAN_MESH"]);
    wait_for_body(&base, "GET /", "base");
    wait_for_body(&gray, "GET /", "gray");
    node.wait_for_text("GET /registry/v1/proxies?name=east", &gray);

    // After a password change, the proxies log in again. The promoted file then makes the second
    // proxy ask for the port that the first one holds.
    std::fs::write(&password, "the next password").unwrap();
    node.wait_for_ok(
        "PUT /config/v1/users/proxy",
        r#"{"password": "the next password"}"#,
    );
    node.cli_ok(&["config", "rollout", GATEWAY_CONFIG, "--all"]);
    node.wait_for_text("GET /registry/v1/proxies?name=west", "in use");
}

#[test]
fn only_a_proxy_with_the_same_state_takes_over() {
    let temporary = tempfile::tempdir().unwrap();
    let root = temporary.path();
    let node = start_on_host(root, &free_host(), &[]);
    node.wait_for_roles();

    let [old, new] = [2045, 2046].map(|port| format!("{}:{port}", node.host));
    for (address, options) in [(&old, &[][..]), (&new, &["--label", "port=new"])] {
        let mut file = gateway_file(address, address, &[], Value::Null);
        file["uds_dir"] = json!(root.join("run/mesh"));
        publish_file(&node, root, &file, options);
    }
    let _first = start_proxy(&node, root, "a", &[]);
    node.wait_for_text("GET /registry/v1/proxies?name=a", &old);

    let mut stranger = start_proxy(&node, root, "b", &[]);
    node.wait_for_text("GET /registry/v1/proxies?name=b", "is used by a proxy");
    stranger.kill();
    wait_for_body(&old, "GET /", &old);

    let _second = start_proxy(&node, root, "a", &["--label", "port=new"]);
    wait_for_body(&new, "GET /", &new);
    eventually("the old port to be free", || {
        std::net::TcpListener::bind(&old).is_ok()
    });
}

#[test]
fn dubbo_providers_are_found_at_both_levels_and_tagged_ones_are_left_out() {
    let temporary = tempfile::tempdir().unwrap();
    let root = temporary.path();
    let node = start_on_host(root, &free_host(), &[]);
    node.wait_for_roles();

    let providers = [
        ("gray", Levels::Interface, "gray"),
        ("old", Levels::Interface, ""),
        ("new", Levels::Application, ""),
    ];
    let _servers = providers.map(|(name, levels, tag)| {
        let options = DubboOptions {
            levels,
            ..DubboOptions::new(name)
        };
        let registry = DubboRegistry::nacos(&connect_to(&node, ""), options).unwrap();
        let announcement = Announcement {
            attributes: [("dubbo.tag".to_owned(), tag.to_owned())].into(),
            ..Announcement::default()
        };

        let builder = Server::builder("127.0.0.1:0")
            .workers(1)
            .publish(ShopServer::new(NamedProvider(name)));
        builder
            .register_dubbo(&registry, announcement)
            .start()
            .unwrap()
    });
    node.wait_for_json("/registry/v1/catalog?contains=providers:", |list| {
        list["services"][0]["instances"] == 2
    });

    let address = format!("{}:2045", node.host);
    let cluster = json!({ "name": "shop", "type": "REGISTRY", "discovery": "dubbo", "service": "com.x.Shop:1.0" });
    publish_file(
        &node,
        root,
        &gateway_file(&address, "", &[cluster], transcoder_filters("json2dubbo")),
        &[],
    );
    let _proxy = start_proxy(&node, root, "a", &[]);

    // Requests reach the providers of both registration levels, but never the tagged one.
    wait_for_body(&address, "GET /shop?n=1", r#""old[1]""#);
    wait_for_body(&address, "GET /shop?n=1", r#""new[1]""#);
    for _ in 0..6 {
        assert_ne!(
            raw_http_request(&address, "GET /shop?n=1", "", "")
                .unwrap()
                .1,
            r#""gray[1]""#
        );
    }
}

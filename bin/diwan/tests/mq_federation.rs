//! Several broker groups behind the same name servers, and `diwan migrate rocketmq` between two of
//! them. `interop/check-mq-migration` covers a real RocketMQ.

use std::fs;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use diwan::mq::{Consumer, Message, MqOptions, Producer};
use diwan_testkit::{Node, Signal, decode_output, eventually_value, free_address, wait_timeout};
use diwan_wire_rocketmq::codes::{request, response};
use diwan_wire_rocketmq::name_server::{Queues, TopicTable, code, read_brokers};
use diwan_wire_rocketmq::{Command, Route};
use serde_json::Value;
use tokio::sync::mpsc;

use crate::support::remoting::Client;
use crate::support::{diwan, start_node_with_all_roles};

pub const ACCEPT_LOOPBACK: &str = "accept_brokers = true\naccept_brokers_from = ['127.0.0.1']\n";

/// A cluster of one node.
pub struct BrokerGroup {
    pub node: Node,
    pub names: String,
    pub broker: String,
    pub grpc: String,
    pub config: PathBuf,
}

pub fn start_broker_group(root: &Path, name: &str, settings: &str) -> BrokerGroup {
    start_broker_group_at(root, &free_address(), name, settings)
}

pub fn start_broker_group_at(root: &Path, names: &str, name: &str, settings: &str) -> BrokerGroup {
    let [broker, grpc, id] = std::array::from_fn(|_| free_address());
    let config = root.join(format!("{id}.toml"));
    let roles = [
        "registry", "tx", "saga", "job", "quota", "config", "observe",
    ];
    let off = roles
        .map(|role| format!("[{role}]\nenabled = false\n"))
        .concat();
    let text = format!(
        "{off}[mq]\nname_server = '{names}'\nbroker = '{broker}'\ngrpc = '{grpc}'\n\
         broker_name = '{name}'\n{settings}"
    );
    fs::write(&config, text).unwrap();

    let node = start_node_with_all_roles(root, &id, &["--config", config.to_str().unwrap()]);
    node.wait_for_ready();
    node.wait_for_ok("GET /mq/v1/topics", "");

    let names = names.to_owned();
    BrokerGroup {
        node,
        names,
        broker,
        grpc,
        config,
    }
}

pub fn write_secret_file(root: &Path, name: &str, content: &str) -> String {
    let path = root.join(name);
    fs::write(&path, content).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    path.to_str().unwrap().to_owned()
}

impl BrokerGroup {
    pub fn connect(&self) -> Client {
        let stream = TcpStream::connect(&self.names).unwrap();
        stream.set_read_timeout(Some(wait_timeout())).unwrap();
        Client(stream)
    }

    pub fn send_request(&self, code: i32, fields: &[(&'static str, &str)]) -> (Command, Vec<u8>) {
        self.connect().call(code, fields, b"")
    }

    pub fn admin_request(&self, request: &str, body: &str) {
        let (status, text) = self.node.http(request, body);
        assert_eq!(status, 200, "{request}: {text}");
    }

    /// Returns each broker of a route as `NAME:QUEUES:PERM`.
    pub fn describe_route(&self, topic: &str) -> String {
        let (_, body) = self.send_request(request::GET_ROUTEINFO_BY_TOPIC, &[("topic", topic)]);
        let queues = Route::read(&body)
            .unwrap_or_default()
            .queues
            .into_iter()
            .map(|(name, _, write, perm)| format!("{name}:{write}:{perm}"));
        queues.collect::<Vec<_>>().join(" ")
    }

    #[track_caller]
    pub fn wait_for_route(&self, topic: &str, expected: &str) {
        eventually_value(|| self.describe_route(topic), |route| route == expected);
    }

    #[track_caller]
    fn wait_for_counter(&self, metric: &str, reason: &str) {
        let reason = format!("reason=\"{reason}\"");
        self.node.wait_for_response("GET /metrics", "", |_, text| {
            let mut lines = text.lines().filter(|line| line.starts_with(metric));
            lines.any(|line| line.contains(&reason) && !line.ends_with(" 0"))
        });
    }

    #[track_caller]
    fn wait_for_audit_entry(&self, entry: &str) {
        self.node
            .wait_for_text("GET /audit?contains=RocketMQ", entry);
    }
}

/// Registers a master with four queues of `orders`, and returns the response code.
fn register_broker(client: &mut Client, name: &str, address: &str) -> i32 {
    let queues = Queues {
        read: 4,
        write: 4,
        perm: 6,
    };
    let table = TopicTable {
        topics: [("orders".to_owned(), queues)].into(),
        ..TopicTable::default()
    };

    let fields = registration_fields(name, address);
    client
        .call(code::REGISTER_BROKER, &fields, &table.write())
        .0
        .code
}

fn registration_fields<'a>(name: &'a str, address: &'a str) -> [(&'static str, &'a str); 4] {
    [
        ("clusterName", "old"),
        ("brokerName", name),
        ("brokerAddr", address),
        ("brokerId", "0"),
    ]
}

#[tokio::test]
async fn two_clusters_share_the_queues_of_a_topic() {
    let root = tempfile::tempdir().unwrap();
    let names = [free_address(), free_address()];
    let settings = format!("{ACCEPT_LOOPBACK}register_with = {names:?}\njoin_read_only_ms = 0");
    let a = start_broker_group_at(root.path(), &names[0], "a", &settings);
    let b = start_broker_group_at(root.path(), &names[1], "b", &settings);

    for group in [&a, &b] {
        group.admin_request("PUT /mq/v1/topics/orders", r#"{"queues":2}"#);
    }
    for group in [&a, &b] {
        group.wait_for_route("orders", "a:2:6 b:2:6");
    }
    a.wait_for_audit_entry(&format!("register broker b {} as ID 0", b.broker));

    // A producer that knows only `a` spreads its messages over both clusters.
    let producer = Producer::start("shop", MqOptions::new([&a.names]))
        .await
        .unwrap();
    for number in 0..8 {
        let message = Message::new("orders", number.to_string());
        producer.send(message).await.unwrap();
    }
    for group in [&a, &b] {
        group
            .node
            .wait_for_text("GET /mq/v1/topics", r#""messages":4"#);
    }

    // A consumer that knows only `b` receives all of them.
    let (sender, mut bodies) = mpsc::unbounded_channel();
    let handler = move |message: diwan::mq::ReceivedMessage| {
        sender.send(message.body[0]).unwrap();
        async { Ok(()) }
    };
    let options = MqOptions::new([&b.names]);
    let consumer = Consumer::start("billing", options, [("orders", "*")], handler)
        .await
        .unwrap();

    let mut received = std::collections::BTreeSet::new();
    while received.len() < 8 {
        let body = tokio::time::timeout(wait_timeout(), bodies.recv()).await;
        received.insert(body.unwrap().unwrap());
    }
    consumer.stop().await;

    // A third cluster that is configured with a name in use does not register.
    let duplicate = start_broker_group(
        root.path(),
        "b",
        &format!("register_with = ['{}']", a.names),
    );
    duplicate.wait_for_counter("diwan_mq_registration_failures_total", "name_conflict");

    // Routes follow the deletion and creation of topics, and a graceful shutdown.
    b.admin_request("DELETE /mq/v1/topics/orders", "");
    a.wait_for_route("orders", "a:2:6");
    b.admin_request("PUT /mq/v1/topics/bills", r#"{"queues":1}"#);
    a.wait_for_route("bills", "b:1:6");
    drop(duplicate);
    b.node.stop_with(Signal::TERM);
    a.wait_for_route("bills", "");
}

#[test]
fn a_registration_cannot_take_another_brokers_name_or_delete_its_topic() {
    let root = tempfile::tempdir().unwrap();
    let group = start_broker_group(root.path(), "own", ACCEPT_LOOPBACK);
    group.admin_request("PUT /mq/v1/topics/orders", r#"{"queues":1}"#);
    let mut old = group.connect();
    let mut other = group.connect();
    assert_eq!(
        register_broker(&mut old, "old", "127.0.0.1:1"),
        response::SUCCESS
    );

    // Names and addresses that are in use or malformed cannot be registered.
    for (name, address, expected) in [
        ("old", "127.0.0.1:2", response::NO_PERMISSION),
        ("own", "127.0.0.1:2", response::NO_PERMISSION),
        ("new", "127.0.0.1:1", response::NO_PERMISSION),
        ("new", &group.broker, response::NO_PERMISSION),
        ("new", "no-port", response::INVALID_PARAMETER),
        ("", "127.0.0.1:2", response::INVALID_PARAMETER),
    ] {
        assert_eq!(
            register_broker(&mut other, name, address),
            expected,
            "{name}"
        );
    }

    let (reply, _) = other.call(
        code::REGISTER_BROKER,
        &registration_fields("new", "127.0.0.1:2"),
        b"{",
    );
    assert_eq!(reply.code, response::INVALID_PARAMETER);
    // Only the connection that registered a broker can unregister it.
    let (reply, _) = other.call(
        code::UNREGISTER_BROKER,
        &registration_fields("old", "127.0.0.1:1"),
        b"",
    );
    assert_eq!(reply.code, response::NO_PERMISSION);
    for reason in ["name_conflict", "invalid"] {
        group.wait_for_counter("diwan_mq_registrations_rejected_total", reason);
    }

    // The registration is intact. A route is `NAME:QUEUES:PERM`, where 6 is read-write and 4 is
    // read-only.
    assert_eq!(group.describe_route("orders"), "old:4:6 own:1:6");
    let brokers =
        read_brokers(&group.send_request(request::GET_BROKER_CLUSTER_INFO, &[]).1).unwrap();
    let listed = brokers.iter().find(|broker| broker.name == "old").unwrap();
    assert_eq!(listed.addresses[&0], "127.0.0.1:1");
    let (_, list) = group.send_request(request::GET_TOPICS_BY_CLUSTER, &[("cluster", "old")]);
    assert_eq!(list, br#"{"topicList":["orders"]}"#);

    let (reply, _) = group.send_request(code::WIPE_WRITE_PERM_OF_BROKER, &[("brokerName", "old")]);
    assert_eq!(reply.fields.get("wipeTopicCount"), Some("1"));
    assert_eq!(group.describe_route("orders"), "old:4:4 own:1:6");
    group.send_request(code::ADD_WRITE_PERM_OF_BROKER, &[("brokerName", "old")]);
    assert_eq!(group.describe_route("orders"), "old:4:6 own:1:6");

    let key = [("namespace", "ORDER_TOPIC_CONFIG"), ("key", "orders")];
    group.send_request(code::PUT_KV_CONFIG, &[key[0], key[1], ("value", "own:1")]);
    let (reply, _) = group.send_request(code::GET_KV_CONFIG, &key);
    assert_eq!(reply.fields.get("value"), Some("own:1"));

    // RocketMQ 4 tools do not name the cluster from which they have deleted the topic.
    group.send_request(request::DELETE_TOPIC_IN_NAMESRV, &[("topic", "orders")]);
    assert_eq!(group.describe_route("orders"), "own:1:6");
    register_broker(&mut old, "old", "127.0.0.1:1");
    assert_eq!(group.describe_route("orders"), "old:4:6 own:1:6");
    // Closing the connection removes the broker.
    drop(old);
    group.wait_for_route("orders", "own:1:6");
    group.wait_for_audit_entry("expire broker old 127.0.0.1:1");
}

#[test]
fn registering_is_off_by_default_and_needs_an_admin_key_or_a_listed_address() {
    let root = tempfile::tempdir().unwrap();
    let users = write_secret_file(root.path(), "users", "root s1 admin\nshop s2 send:*\n");
    let settings = format!(
        "users_file = '{users}'\naccept_brokers = true\naccept_brokers_from = ['127.0.0.9']"
    );
    let guarded = start_broker_group(root.path(), "guarded", &settings);

    let code = register_broker(&mut guarded.connect(), "old", "127.0.0.1:1");
    assert_eq!(code, response::NO_PERMISSION);
    guarded.wait_for_counter("diwan_mq_registrations_rejected_total", "unauthorized");

    let [shop, admin] = [("shop", "s2"), ("root", "s1")].map(|(key, secret)| {
        let file = write_secret_file(root.path(), key, &format!("{key} {secret}"));
        let names = &guarded.names;
        let settings = format!("register_with = ['{names}']\nregister_key_file = '{file}'");
        start_broker_group(root.path(), key, &settings)
    });
    shop.wait_for_counter("diwan_mq_registration_failures_total", "request");
    admin.admin_request("PUT /mq/v1/topics/orders", r#"{"queues":1}"#);
    guarded.wait_for_route("orders", "root:1:6");

    let code = register_broker(&mut admin.connect(), "old", "127.0.0.1:1");
    assert_eq!(code, response::ILLEGAL_OPERATION);
    admin.wait_for_counter("diwan_mq_registrations_rejected_total", "disabled");
}

/// RocketMQ 4 clients move a pending send to another broker only after a reset.
#[test]
fn killed_node_resets_connections_and_running_node_closes_gracefully() {
    let root = tempfile::tempdir().unwrap();
    let group = start_broker_group(root.path(), "own", "");
    let [mut closed, mut reset] = [group.connect(), group.connect()];

    // The second response proves that the node has finished setting up the connection.
    for _ in 0..2 {
        closed.call(request::GET_BROKER_CLUSTER_INFO, &[], b"");
        reset.call(request::GET_BROKER_CLUSTER_INFO, &[], b"");
    }

    closed.0.write_all(&[0xff; 8]).unwrap();
    assert_eq!(closed.0.read(&mut [0]).unwrap(), 0);
    group.node.stop_with(Signal::KILL);
    let error = reset.0.read(&mut [0]).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionReset);
}

#[test]
fn invalid_settings_are_rejected_at_startup() {
    let root = tempfile::tempdir().unwrap();
    let config = root.path().join("diwan.toml");
    for (setting, expected) in [
        ("accept_brokers = true", "mq.accept_brokers_from"),
        ("accept_brokers_from = ['host']", "not an IP address"),
        ("register_with = ['127.0.0.1:1;127.0.0.1:2']", "HOST:PORT"),
        ("broker_name = 'two words'", "mq.broker_name"),
        ("cluster = ''", "mq.cluster"),
    ] {
        fs::write(&config, format!("[mq]\n{setting}")).unwrap();
        let mut server = diwan();
        server.current_dir(root.path()).args(["server", "--config"]);
        let (code, _, error) = decode_output(server.arg(&config).output().unwrap());
        assert!(code != 0 && error.contains(expected), "{setting}: {error}");
    }
}

#[test]
fn migration_copies_metadata_once_and_reports_the_backlog() {
    let root = tempfile::tempdir().unwrap();
    let old = start_broker_group(root.path(), "old", "drain = true");
    let new = start_broker_group(root.path(), "new", "");
    old.admin_request(
        "PUT /mq/v1/topics/orders",
        r#"{"queues":1,"durability":"quorum"}"#,
    );
    old.wait_for_route("orders", "old:1:4");

    // The source has three messages, of which the group has consumed one.
    for body in [b"1", b"2", b"3"] {
        let fields = [("b", "orders"), ("e", "0")];
        let (reply, _) = old.connect().call(request::SEND_MESSAGE_V2, &fields, body);
        assert_eq!(reply.code, response::SUCCESS);
    }

    let queue = [
        ("consumerGroup", "billing"),
        ("topic", "orders"),
        ("queueId", "0"),
    ];
    let commit = |offset| {
        let fields = [queue[0], queue[1], queue[2], ("commitOffset", offset)];
        old.send_request(request::UPDATE_CONSUMER_OFFSET, &fields);
    };
    commit("1");

    let migrate = |arguments: &[&str]| {
        let sides = [
            "migrate", "rocketmq", "--from", &old.names, "--to", &new.names,
        ];
        let (code, out, error) =
            decode_output(diwan().args(sides).args(arguments).output().unwrap());
        (code, out + &error)
    };

    let acl = "accounts:\n- {accessKey: shop, secretKey: s, topicPerms: [orders=SUB]}";
    let acl = write_secret_file(root.path(), "acl", acl);
    let users = root.path().join("users");
    let keys = ["--acl-file", &acl, "--users-file", users.to_str().unwrap()];

    // A dry run changes nothing.
    let (_, out) = migrate(&[&keys[..], &["--dry-run"]].concat());
    assert!(out.ends_with("would make 4 changes.\n"), "{out}");
    assert!(new.describe_route("orders").is_empty() && !users.exists());

    // A real run copies the topic, the key and the group, which starts at offset 0 of the new
    // queue.
    let (code, out) = migrate(&keys);
    assert!(code == 0 && out.contains("Made 4 changes"), "{out}");
    assert!(out.contains("left out: the attribute durability"), "{out}");
    assert_eq!(new.describe_route("orders"), "new:1:6");
    let line = "shop s consume:orders send:RMQ_SYS_TRACE_TOPIC\n";
    assert_eq!(fs::read_to_string(&users).unwrap(), line);
    let (_, progress) = new.send_request(request::GET_CONSUME_STATS, &queue[..1]);
    assert!(String::from_utf8_lossy(&progress).contains(r#""consumerOffset":0"#));
    assert!(migrate(&keys).1.contains("Made 0 changes"));

    // A change on the target is kept, unless `--overwrite` is given.
    new.admin_request("PUT /mq/v1/topics/orders", r#"{"perm":4}"#);
    let (code, out) = migrate(&[]);
    assert!(code == 1 && out.contains("changed on the target"), "{out}");
    assert_eq!(migrate(&["--overwrite"]).0, 0);

    // The status fails until the source's backlog has been consumed.
    let (code, out) = migrate(&["--status", "--json"]);
    let status: Value = serde_json::from_str(&out).unwrap();
    assert_eq!((code, &status["backlog"]), (1, &2.into()), "{out}");
    commit("3");
    let (code, out) = migrate(&["--status"]);
    assert!(code == 0 && out.contains("drained"), "{out}");
}

#[test]
fn a_migration_keeps_the_retention_time_and_omits_abandoned_groups() {
    let root = tempfile::tempdir().unwrap();
    let old = start_broker_group(
        root.path(),
        "old",
        "keep_hours = 720\ncreate_topics = false",
    );
    let new = start_broker_group(root.path(), "new", "");

    for group in [&old, &new] {
        group.admin_request("PUT /mq/v1/topics/orders", r#"{"queues":1}"#);
    }
    for group in ["nightly", "retired"] {
        let fields = [
            ("consumerGroup", group),
            ("topic", "orders"),
            ("queueId", "0"),
            ("commitOffset", "0"),
        ];
        old.send_request(request::UPDATE_CONSUMER_OFFSET, &fields);
    }

    let migrate_without = |abandoned: &str| {
        let mut command = diwan();
        command.args(["migrate", "rocketmq", "--abandoned", abandoned]);
        command.args(["--from", &old.names, "--to", &new.names]);
        decode_output(command.output().unwrap())
    };
    let read_target = |code| String::from_utf8(new.send_request(code, &[]).1).unwrap();

    // The abandoned group is not copied. Settings that differ are suggested.
    let (code, output, error) = migrate_without("retired");
    assert_eq!(code, 0, "{output}{error}");
    for expected in [
        "topic orders: updated",
        "set mq.keep_hours = 720",
        "set mq.create_topics = false",
        "subscription nightly/orders: warning: no consumer is connected",
    ] {
        assert!(output.contains(expected), "{expected}: {output}");
    }
    assert!(read_target(request::GET_ALL_TOPIC_CONFIG).contains(r#""reserve.time":"720""#));
    let offsets = read_target(request::GET_ALL_CONSUMER_OFFSET);
    assert!(offsets.contains("nightly") && !offsets.contains("retired"));

    // A group that has already been copied must be deleted by the operator.
    let (code, output, _) = migrate_without("nightly/orders");
    assert_eq!(code, 1);
    assert!(output.contains("diwan mq group delete nightly"), "{output}");
}

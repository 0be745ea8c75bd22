//! The procedures of docs/operations/rotation.md.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::Instant;

use diwan::job::{Executor, Handler, Run};
use diwan_testkit::{
    Cluster, Node, decode_output, eventually, free_host, raw_http_request, wait_for_listener,
    wait_timeout,
};
use diwan_wire_registry::BaseRegister;
use diwan_wire_rocketmq::Command;
use diwan_wire_rocketmq::codes::{request, response};
use parking_lot::Mutex;
use ring::hmac;

use crate::mq::SEND_FIELDS;
use crate::mq_federation::write_secret_file;
use crate::mq_segments::{connect_to_broker, wait_for_metric};
use crate::registry::register_publisher;
use crate::support::remoting::Client;
use crate::support::{disable_roles_except, diwan, node_builder};

const OLD_SECRET: &str = "the-old-secret-0123456789";
const NEW_SECRET: &str = "the-new-secret-0123456789";

/// Starts a node with `roles`, and with the settings in `root/diwan.toml`.
fn start_node(root: &Path, roles: &[&str], settings: &str) -> Node {
    let config = root.join("diwan.toml");
    fs::write(&config, settings).unwrap();

    let node = node_builder()
        .args(disable_roles_except(roles))
        .args(["--config", config.to_str().unwrap()])
        .start_on_host(&root.join("data"), &free_host());
    node.wait_for_ready();
    node
}

#[test]
fn members_of_neighbouring_steps_of_a_cluster_token_rotation_replicate() {
    let root = tempfile::tempdir().unwrap();
    let old = write_secret_file(root.path(), "old", OLD_SECRET);
    let new = write_secret_file(root.path(), "new", NEW_SECRET);
    let configs = ["a.toml", "b.toml"].map(|name| root.path().join(name));
    let initial_settings = format!("cluster.token_file = '{old}'");
    for config in &configs {
        fs::write(config, &initial_settings).unwrap();
    }

    // With two members, every write proves that both accept each other.
    let mut cluster = Cluster::start(root.path(), 2, |index| {
        node_builder()
            .args(disable_roles_except(&[]))
            .args(["--config", configs[index].to_str().unwrap()])
    });
    cluster.iter().for_each(Node::wait_for_groups);

    for settings in [
        format!("cluster = {{ token_file = '{old}', accepted_token_file = '{new}' }}"),
        format!("cluster = {{ token_file = '{new}', accepted_token_file = '{old}' }}"),
        format!("cluster.token_file = '{new}'"),
    ] {
        for (index, config) in configs.iter().enumerate() {
            fs::write(config, &settings).unwrap();
            cluster[index].restart();

            eventually("a write that both members store", || {
                cluster
                    .iter()
                    .any(|node| node.http("PUT /meta/key", "value").0 == 200)
            });
            for node in cluster.iter() {
                let metrics = node.wait_for_ok("GET /metrics", "");
                assert!(
                    metrics.contains("diwan_node_hellos_refused_total 0\n"),
                    "{settings}"
                );
            }
        }
    }

    fs::write(&configs[0], initial_settings).unwrap();
    cluster[0].restart();
    wait_for_metric(&cluster[1], "diwan_node_hellos_failed_total", |count| {
        count > 0.0
    });
    for node in cluster.iter() {
        node.wait_for_text("GET /cluster", "rejects the cluster token of this node");
    }
}

/// The number of executions of each run, by its ID.
type Executions = Arc<Mutex<BTreeMap<u64, u32>>>;

/// Starts an executor of the SDK, which checks `token` and sends it. Returns its URL.
fn start_executor(node: &Node, token: &str, executions: &Executions) -> String {
    let executions = executions.clone();
    let handler = Handler::new("settle", move |run: Run| {
        *executions.lock().entry(run.id()).or_default() += 1;
        std::future::ready(())
    });
    let builder = Executor::builder("bank")
        .scheduler(format!("http://{}:8080/xxl-job-admin", node.host))
        .token(token)
        .handler(handler);

    let (url_sender, url) = mpsc::channel();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        runtime.unwrap().block_on(async {
            let executor = builder.start().await.unwrap();
            url_sender.send(executor.url().to_owned()).unwrap();
            std::future::pending::<()>().await;
        });
    });
    url.recv().unwrap()
}

#[test]
fn executors_with_either_job_token_run_each_job_once() {
    let root = tempfile::tempdir().unwrap();
    let mut node = start_node(
        root.path(),
        &["job"],
        &format!("job.access_token = '{OLD_SECRET}'"),
    );
    node.cli_ok(&[
        "job",
        "add",
        "settle",
        "--app",
        "bank",
        "--handler",
        "settle",
    ]);

    let executions = Executions::default();
    let run_on = |node: &Node, executor: &str| {
        node.cli_ok(&[
            "job",
            "trigger",
            "settle",
            "--address",
            executor,
            "--wait",
            "1m",
        ]);
    };
    let restart_with = |node: &mut Node, settings: String| {
        fs::write(root.path().join("diwan.toml"), settings).unwrap();
        node.restart();
        node.wait_for_ready();
    };
    let status_with = |node: &Node, token: &str| {
        let headers = format!("Host: localhost\r\nXXL-JOB-ACCESS-TOKEN: {token}\r\n");
        let address = format!("{}:8080", node.host);
        raw_http_request(&address, "GET /job/v1/jobs", &headers, "")
            .unwrap()
            .0
    };

    let old_executor = start_executor(&node, OLD_SECRET, &executions);
    run_on(&node, &old_executor);
    assert_eq!(status_with(&node, NEW_SECRET), 401);

    // The node accepts both tokens, and the executors change one after another.
    let overlap = format!(
        "job = {{ access_token = '{OLD_SECRET}', accepted_access_token = '{NEW_SECRET}' }}"
    );
    restart_with(&mut node, overlap);
    let new_executor = start_executor(&node, NEW_SECRET, &executions);
    for executor in [&old_executor, &new_executor, &new_executor, &old_executor] {
        run_on(&node, executor);
    }

    for (token, setting) in [
        (OLD_SECRET, "access_token"),
        (NEW_SECRET, "accepted_access_token"),
    ] {
        let metric = format!("diwan_scheduler_token_requests_total{{setting=\"job.{setting}\"}}");
        wait_for_metric(&node, &metric, |count| count > 0.0);
        assert_eq!(status_with(&node, token), 200);
    }
    assert!(
        !node
            .wait_for_ok("GET /settings?limit=1000", "")
            .contains(NEW_SECRET)
    );

    restart_with(&mut node, format!("job.access_token = '{NEW_SECRET}'"));
    run_on(&node, &new_executor);
    assert_eq!(status_with(&node, OLD_SECRET), 401);

    assert_eq!(Vec::from_iter(executions.lock().values().copied()), [1; 6]);
}

/// Sends a signed message, and returns the code of the response.
fn send_message(client: &mut Client, key: &str, secret: &str) -> i32 {
    let mut command = Command::request(request::SEND_MESSAGE_V2, 1);
    for (name, value) in SEND_FIELDS {
        command.fields.add(name, value);
    }
    command.sign(key, secret.trim(), b"order");

    let mut frame = Vec::new();
    command.write(b"order", &mut frame);
    client.0.write_all(&frame).unwrap();
    client.read_command().unwrap().0.code
}

#[test]
fn a_second_queue_key_replaces_the_first_without_a_failed_send() {
    let root = tempfile::tempdir().unwrap();
    let node = start_node(root.path(), &["mq", "config"], "mq.login = true");
    node.cli_ok(&["mq", "topic", "put", "orders"]);
    let mut old_client = connect_to_broker(&node);
    let mut new_client = connect_to_broker(&node);

    let old_secret = node.cli_ok(&["mq", "key", "put", "shop-1", "send:orders"]);
    let mut send_with_old_key = || send_message(&mut old_client, "shop-1", &old_secret);
    eventually("the first key to be accepted", || {
        send_with_old_key() == response::SUCCESS
    });

    let new_secret = node.cli_ok(&["mq", "key", "put", "shop-2", "send:orders"]);
    let mut send_with_new_key = || send_message(&mut new_client, "shop-2", &new_secret);
    eventually("the second key to be accepted", || {
        assert_eq!(send_with_old_key(), response::SUCCESS);
        send_with_new_key() == response::SUCCESS
    });

    node.cli_ok(&["mq", "key", "delete", "shop-1"]);
    eventually("the first key to be rejected", || {
        assert_eq!(send_with_new_key(), response::SUCCESS);
        send_with_old_key() == response::NO_PERMISSION
    });
}

#[test]
fn a_restarted_queue_knows_its_keys_from_the_first_request() {
    let root = tempfile::tempdir().unwrap();
    let mut node = start_node(root.path(), &["mq", "config"], "mq.login = true");
    node.cli_ok(&["mq", "topic", "put", "orders"]);
    let secret = node.cli_ok(&["mq", "key", "put", "shop", "send:orders"]);

    node.kill();
    let broker = (node.host.clone(), 10911);
    let code = std::thread::scope(|scope| {
        let sender = scope.spawn(|| {
            // A pause between the attempts would miss the moment after the port opens.
            let deadline = Instant::now() + wait_timeout();
            let stream = std::iter::repeat_with(|| TcpStream::connect(&broker))
                .take_while(|_| Instant::now() < deadline)
                .find_map(Result::ok);
            send_message(&mut Client(stream.unwrap()), "shop", &secret)
        });
        node.restart();
        sender.join().unwrap()
    });
    assert_ne!(code, response::NO_PERMISSION);
}

/// Connects to the registry and registers the instance `key`, signed with that key. Returns the
/// connection if the registration is accepted.
fn register_signed(node: &Node, key: &str, secret: &str) -> Option<TcpStream> {
    let timestamp = diwan_core_clock::unix_ms().to_string();
    let signed = format!("shop#@#DEFAULT_INSTANCE_ID#@#DEFAULT_GROUP\n{key}\n{timestamp}");
    let hmac_key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
    let tag = hmac::sign(&hmac_key, signed.as_bytes());
    let signature = String::from_iter(tag.as_ref().iter().map(|byte| format!("{byte:02x}")));

    let attributes = [
        ("!AccessKey", key),
        ("!Algorithm", "HmacSHA256"),
        ("!Timestamp", &timestamp),
        ("!Signature", &signature),
    ];
    let attributes = attributes.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let registration = BaseRegister {
        data_id: Some("shop".into()),
        regist_id: Some(key.into()),
        version: Some(1),
        attributes: Some(attributes.into()),
        ..BaseRegister::default()
    };

    let mut stream = wait_for_listener((&*node.host, 9600));
    stream.set_read_timeout(Some(wait_timeout())).unwrap();
    let response = register_publisher(&mut stream, 1, registration)?;
    (response.success && !response.refused).then_some(stream)
}

#[test]
fn a_second_registry_key_replaces_the_first_without_a_missing_instance() {
    let root = tempfile::tempdir().unwrap();
    // The grace period is long, so that a slow test cannot exceed it.
    let node = start_node(root.path(), &["registry"], "registry.grace_ms = 600000");
    let put_key = |key: &str, secret: &str| {
        let input = File::open(write_secret_file(root.path(), key, secret)).unwrap();
        let mut command = diwan();
        command.args(["registry", "key", "put", key, "--admin", &node.admin]);

        let (code, _, err) = decode_output(command.stdin(input).output().unwrap());
        assert_eq!(code, 0, "{err}");
    };
    let instance_count = || node.get("/registry/v1/services")["services"][0]["instances"].clone();

    put_key("shop-1", OLD_SECRET);
    eventually("signatures to be required", || {
        register_signed(&node, "shop-1", "wrong").is_none()
    });
    let _old_client = eventually("the first key to be accepted", || {
        register_signed(&node, "shop-1", OLD_SECRET)
    });

    put_key("shop-2", NEW_SECRET);
    let mut new_client = eventually("the second key to be accepted", || {
        register_signed(&node, "shop-2", NEW_SECRET)
    });
    assert!(register_signed(&node, "shop-1", OLD_SECRET).is_some());
    eventually("both instances", || instance_count() == 2);

    // The deletion closes all connections. Instances stay listed while their clients reconnect.
    node.cli_ok(&["registry", "key", "delete", "shop-1"]);
    new_client.read_to_end(&mut Vec::new()).unwrap();
    assert_eq!(instance_count(), 2);
    assert!(register_signed(&node, "shop-2", NEW_SECRET).is_some());
    assert!(register_signed(&node, "shop-1", OLD_SECRET).is_none());
}

//! Tests of the message queue, through operator commands and through valid and invalid requests to
//! its ports.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use diwan::mq::{Access, Consumer, Decision, HandlerFailure, MqError, MqOptions, Producer};
use diwan_testkit::{
    Node, decode_output, eventually, eventually_value, eventually_value_async, free_address,
    free_ports, wait_for_listener, wait_timeout,
};
use diwan_wire_rocketmq::codes::{request as code, response};
use diwan_wire_rocketmq::{Command, Message};
use parking_lot::Mutex;

use crate::support::remoting::Client;
use crate::support::{diwan, start_node_with_all_roles};

pub struct QueueNode {
    pub node: Node,
    name_server: String,
    broker: String,
    pub grpc: String,
    pub config: PathBuf,
}

pub fn start_queue(root: &Path) -> QueueNode {
    start_queue_with(root, "")
}

pub fn start_queue_with(root: &Path, settings: &str) -> QueueNode {
    // A second log uses the ports that follow those of the first.
    let [name_server, broker, _, grpc, _] = free_ports().map(|port| format!("127.0.0.1:{port}"));
    let config = root.join("mq.toml");
    let text = format!(
        "[mq]\nname_server = '{name_server}'\nbroker = '{broker}'\ngrpc = '{grpc}'\n{settings}"
    );
    fs::write(&config, text).unwrap();

    let off = [
        "--no-registry",
        "--no-tx",
        "--no-saga",
        "--no-job",
        "--no-quota",
        "--no-observe",
        "--config",
    ];
    let mut arguments = [&off[..], &[config.to_str().unwrap()]].concat();
    if !settings.contains("[config]") {
        arguments.push("--no-config");
    }
    let node = start_node_with_all_roles(root, &free_address(), &arguments);
    node.wait_for_ok("GET /mq/v1/topics", "");

    QueueNode {
        node,
        name_server,
        broker,
        grpc,
        config,
    }
}

impl QueueNode {
    pub fn mq_cli(&self, arguments: &[&str]) -> String {
        let admin_arguments = ["mq", "--admin", &self.node.admin];
        let (code, out, err) = decode_output(
            diwan()
                .args(admin_arguments)
                .args(arguments)
                .output()
                .unwrap(),
        );
        assert_eq!(code, 0, "{arguments:?}: {err}");
        out
    }

    /// Waits until the log has reached the newest version.
    #[track_caller]
    pub fn wait_for_current_version(&self) {
        let version = format!(r#""version":{},"#, diwan_service_mq::state::VERSION);
        self.node.wait_for_text("GET /raft/mq", &version);
    }

    /// Kills the node and starts it again.
    pub fn restart(&mut self) {
        self.node.kill();
        self.node.restart();
        self.node.wait_for_ready();
        self.node.wait_for_ok("GET /mq/v1/topics", "");
    }

    pub fn connect(&self) -> Client {
        let stream = wait_for_listener(&self.broker);
        stream.set_read_timeout(Some(wait_timeout())).unwrap();
        Client(stream)
    }
}

pub const SEND_FIELDS: [(&str, &str); 5] = [
    ("a", "p"),
    ("b", "orders"),
    ("e", "0"),
    ("g", "1"),
    ("i", "UNIQ_KEY\u{1}u\u{2}"),
];

pub fn pull_fields<'a>(offset: &'a str, queue: &'a str) -> [(&'static str, &'a str); 5] {
    [
        ("consumerGroup", "billing"),
        ("topic", "orders"),
        ("queueId", queue),
        ("queueOffset", offset),
        ("maxMsgNums", "32"),
    ]
}

#[test]
fn sent_messages_are_visible_in_the_cli_and_survive_a_restart() {
    let root = tempfile::tempdir().unwrap();
    let mut queue = start_queue(root.path());
    assert_eq!(
        queue.mq_cli(&["topic", "create", "orders", "--queues", "1"]),
        "Created topic orders: queues 1, type any, perm 6, durability default.\n"
    );
    let id = queue.mq_cli(&[
        "send", "orders", "order 17", "--tag", "paid", "--key", "k17",
    ]);

    let mut client = queue.connect();
    let (sent, _) = client.call(code::SEND_MESSAGE_V2, &SEND_FIELDS, b"order 18");
    assert_eq!(
        (sent.code, sent.fields.get("queueOffset")),
        (response::SUCCESS, Some("1"))
    );

    let tail_output = queue.mq_cli(&["tail", "orders", "--once", "--from", "2020-01-01T00:00:00Z"]);
    let lines: Vec<&str> = tail_output.lines().collect();
    assert!(
        lines.len() == 2 && lines[0].ends_with("tag paid keys k17: order 17"),
        "{tail_output}"
    );

    let by_tag = [
        "tail",
        "orders",
        "--once",
        "--from",
        "2020-01-01T00:00:00Z",
        "--tag",
        "other",
    ];
    assert_eq!(queue.mq_cli(&by_tag), "");

    // Pull both messages, and commit only the first.
    let (pulled, body) = client.call(code::PULL_MESSAGE, &pull_fields("0", "0"), b"");
    assert_eq!(
        (pulled.code, pulled.fields.get("nextBeginOffset")),
        (0, Some("2"))
    );
    let (first, bytes) = Message::read(&body).unwrap();
    let (second, _) = Message::read(&body[bytes..]).unwrap();
    assert_eq!(
        (first.body, second.body),
        (&b"order 17"[..], &b"order 18"[..])
    );

    let committed = [
        ("consumerGroup", "billing"),
        ("topic", "orders"),
        ("queueId", "0"),
        ("commitOffset", "1"),
    ];
    assert_eq!(
        client
            .call(code::UPDATE_CONSUMER_OFFSET, &committed, b"")
            .0
            .code,
        0
    );

    // After a crash, one message is consumed and one is waiting. `u` is the second one's unique
    // key.
    queue.node.kill();
    queue.node.restart();
    queue.node.wait_for_ok("GET /mq/v1/topics", "");
    let lag = queue.mq_cli(&["lag", "billing"]);
    assert!(
        lag.lines()
            .nth(1)
            .is_some_and(|line| line.starts_with("orders")),
        "{lag}"
    );

    let shown = queue.mq_cli(&["show", id.trim()]);
    assert!(
        shown.contains("order 17") && shown.contains("consumed"),
        "{shown}"
    );
    let shown = queue.mq_cli(&["show", "u"]);
    assert!(
        shown.contains("order 18") && shown.contains("waiting"),
        "{shown}"
    );

    let (_, metrics) = queue.node.http("GET /metrics", "");
    let lag = "rocketmq_consumer_lag_messages{consumer_group=\"billing\",topic=\"orders\"} 1\n";
    assert!(metrics.contains(lag) && metrics.contains("rocketmq_messages_in_total 2\n"));
}

/// Log time does not advance while no node is running, but message timestamps must.
#[test]
fn messages_have_the_time_of_the_wall_clock_after_an_outage() {
    let root = tempfile::tempdir().unwrap();
    let mut queue = start_queue(root.path());
    queue.mq_cli(&["send", "orders", "before"]);
    // A new log starts at version 1, which has no wall-clock time.
    let is_raised = |code, body: &str| code == 200 && !body.contains(r#""version":1,"#);
    queue.node.wait_for_response("GET /raft/mq", "", is_raised);

    queue.node.kill();
    std::thread::sleep(Duration::from_secs(4));
    queue.node.restart();
    queue.node.wait_for_ok("GET /mq/v1/topics", "");

    // The first message of a new leader must also have the wall-clock time.
    let from = jiff::Timestamp::now() - Duration::from_secs(1);
    queue.mq_cli(&["send", "orders", "after"]);
    let tail = ["tail", "orders", "--once", "--from", &from.to_string()];
    assert!(queue.mq_cli(&tail).contains("after"));
}

#[test]
fn invalid_requests_get_rocketmq_error_codes() {
    let root = tempfile::tempdir().unwrap();
    let queue = start_queue(root.path());
    queue.mq_cli(&["topic", "create", "orders", "--queues", "1"]);
    let mut client = queue.connect();

    check_invalid_sends(&mut client);
    check_other_invalid_requests(&mut client);
    check_malformed_frames(&queue);

    // The first connection still works.
    assert_eq!(
        client
            .call(code::SEND_MESSAGE_V2, &SEND_FIELDS, b"x")
            .0
            .code,
        0
    );

    let (_, metrics) = queue.node.http("GET /metrics", "");
    let rejected = metrics
        .lines()
        .find_map(|line| line.strip_prefix("diwan_mq_requests_refused_total "));
    assert!(
        rejected.unwrap().parse::<u32>().unwrap() >= 18,
        "{rejected:?}"
    );
}

/// Sends a request, and checks that it fails with the code `expected` and an explanation.
fn assert_rejected(
    client: &mut Client,
    request: i32,
    fields: &[(&'static str, &str)],
    body: &[u8],
    expected: i32,
) {
    let (reply, _) = client.call(request, fields, body);
    assert_eq!(
        reply.code, expected,
        "{request} {fields:?}: {:?}",
        reply.remark
    );
    assert!(reply.remark.is_some(), "{request} {fields:?}");
}

/// In the compact send header, `b` is the topic and `e` is the queue.
fn check_invalid_sends(client: &mut Client) {
    let without = |name: &str| -> Vec<(&'static str, &str)> {
        SEND_FIELDS
            .into_iter()
            .filter(|(field, _)| *field != name)
            .collect()
    };
    let with = |name: &str, value: &'static str| -> Vec<(&'static str, &str)> {
        let fields = SEND_FIELDS.into_iter();
        fields
            .map(|(field, original)| (field, if field == name { value } else { original }))
            .collect()
    };

    let large = vec![b'x'; (4 << 20) + 1];
    let send = code::SEND_MESSAGE_V2;

    for (request, fields, body, expected) in [
        (
            9_999,
            vec![],
            &b""[..],
            response::REQUEST_CODE_NOT_SUPPORTED,
        ),
        (send, without("b"), b"x", response::INVALID_PARAMETER),
        (send, with("e", "x"), b"x", response::INVALID_PARAMETER),
        (send, with("e", "16384"), b"x", response::INVALID_PARAMETER),
        (send, with("b", "a b"), b"x", response::INVALID_PARAMETER),
        (send, SEND_FIELDS.to_vec(), b"", response::MESSAGE_ILLEGAL),
        (
            send,
            SEND_FIELDS.to_vec(),
            &large,
            response::MESSAGE_ILLEGAL,
        ),
        (
            code::SEND_BATCH_MESSAGE,
            SEND_FIELDS.to_vec(),
            b"\0\0\0\x7f",
            response::INVALID_PARAMETER,
        ),
    ] {
        assert_rejected(client, request, &fields, body, expected);
    }
}

fn check_other_invalid_requests(client: &mut Client) {
    // Decision 8 is a commit, and 7 does not exist.
    let end = |offset, decision| {
        vec![
            ("producerGroup", "p"),
            ("commitLogOffset", offset),
            ("commitOrRollback", decision),
        ]
    };
    let back = |offset| {
        vec![
            ("group", "billing"),
            ("offset", offset),
            ("delayLevel", "0"),
        ]
    };

    for (request, fields, body, expected) in [
        (
            code::PULL_MESSAGE,
            pull_fields("7", "0").to_vec(),
            &b""[..],
            response::PULL_OFFSET_MOVED,
        ),
        (
            code::PULL_MESSAGE,
            pull_fields("0", "0").to_vec(),
            b"",
            response::PULL_NOT_FOUND,
        ),
        (
            code::PULL_MESSAGE,
            pull_fields("0", "-7").to_vec(),
            b"",
            response::SYSTEM_ERROR,
        ),
        (
            code::END_TRANSACTION,
            end("99", "8"),
            b"",
            response::SYSTEM_ERROR,
        ),
        (
            code::END_TRANSACTION,
            end("-1", "8"),
            b"",
            response::INVALID_PARAMETER,
        ),
        (
            code::END_TRANSACTION,
            end("99", "7"),
            b"",
            response::INVALID_PARAMETER,
        ),
        (
            code::CONSUMER_SEND_MSG_BACK,
            back("9223372036854775807"),
            b"",
            response::SYSTEM_ERROR,
        ),
        (
            code::HEART_BEAT,
            vec![],
            b"{clientID:}",
            response::INVALID_PARAMETER,
        ),
        (
            code::HEART_BEAT,
            vec![],
            b"{clientID:c,consumerDataSet:[{groupName:\"a b\"}]}",
            response::INVALID_PARAMETER,
        ),
        (
            code::GET_ROUTEINFO_BY_TOPIC,
            vec![("topic", "nowhere")],
            b"",
            response::TOPIC_NOT_EXIST,
        ),
        (
            code::RECALL_MESSAGE,
            vec![("topic", "orders"), ("recallHandle", "x")],
            b"",
            response::ILLEGAL_OPERATION,
        ),
    ] {
        assert_rejected(client, request, &fields, body, expected);
    }
}

fn check_malformed_frames(queue: &QueueNode) {
    // After these frames the start of the next command is unknown, so the node closes the
    // connection.
    for frame in [
        &b"\0\0\0\x08\0\0\0\x7f\0\0\0\0"[..],
        b"\0\0\0\x06\0\0\0\x02[]",
        b"\x01\xff\xff\xff\0\0\0\0",
        b"GET / HTTP/1.1\r\n\r\n",
    ] {
        let mut connection = queue.connect();
        connection.0.write_all(frame).unwrap();
        assert!(connection.read_command().is_none(), "{frame:?}");
    }

    let mut connection = TcpStream::connect(&queue.grpc).unwrap();
    connection
        .write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\nnot a frame of HTTP/2")
        .unwrap();
    connection.read_to_end(&mut Vec::new()).unwrap();
}

#[test]
fn full_disk_rejects_sends_while_consumers_continue() {
    let root = tempfile::tempdir().unwrap();
    let mut queue = start_queue(root.path());
    queue.mq_cli(&["topic", "create", "orders", "--queues", "1"]);
    let mut client = queue.connect();
    assert_eq!(
        client
            .call(code::SEND_MESSAGE_V2, &SEND_FIELDS, b"before")
            .0
            .code,
        0
    );

    // Require more free space than any disk has.
    let settings = fs::read_to_string(&queue.config).unwrap();
    let full_disk_settings = format!("{settings}reserve_mb = 1000000000000\n");
    fs::write(&queue.config, full_disk_settings).unwrap();
    queue.node.kill();
    queue.node.restart();
    let disk_full_metric = "diwan_mq_disk_full 1\n";
    queue.node.wait_for_text("GET /metrics", disk_full_metric);

    let mut client = queue.connect();
    let (rejected, _) = client.call(code::SEND_MESSAGE_V2, &SEND_FIELDS, b"while");
    assert_eq!(rejected.code, response::SERVICE_NOT_AVAILABLE);
    assert!(rejected.remark.unwrap().contains("disk is full"));

    let status = queue
        .node
        .wait_for_text("GET /cluster", "the queue rejects sends");
    assert!(status.contains("Degraded: single node"), "{status}");

    // Pulling, popping and acknowledging still work.
    let (pulled, body) = client.call(code::PULL_MESSAGE, &pull_fields("0", "0"), b"");
    assert_eq!(pulled.code, 0);
    assert_eq!(Message::read(&body).unwrap().0.body, b"before");

    let (popped, body) = client.call(code::POP_MESSAGE, &pop_fields("1000"), b"");
    assert_eq!(popped.code, 0, "{:?}", popped.remark);
    let extra = extra_info(&popped, &Message::read(&body).unwrap().0);
    assert_eq!(
        client
            .call(code::ACK_MESSAGE, &ack_fields(&extra), b"")
            .0
            .code,
        0
    );

    fs::write(&queue.config, settings).unwrap();
    queue.node.kill();
    queue.node.restart();
    queue.node.wait_for_ok("GET /mq/v1/topics", "");
    // The disk-full state is stored in the log, and remains until the node clears it.
    let send = || {
        queue
            .connect()
            .call(code::SEND_MESSAGE_V2, &SEND_FIELDS, b"after")
    };
    eventually_value(|| send().0.code, |code| *code == 0);
    queue
        .node
        .wait_for_text("GET /cluster", "Healthy: single node");
}

pub fn pop_fields(invisible_ms: &str) -> [(&'static str, &str); 8] {
    [
        ("consumerGroup", "popping"),
        ("topic", "orders"),
        ("queueId", "-1"),
        ("maxMsgNums", "1"),
        ("invisibleTime", invisible_ms),
        ("pollTime", "15000"),
        ("bornTime", "0"),
        ("initMode", "0"),
    ]
}

/// Builds the `extraInfo` string that a client derives from a pop response for one message.
fn extra_info(reply: &Command, message: &Message<'_>) -> String {
    let field = |name| reply.fields.get(name).unwrap();
    let kind = u8::from(message.topic.starts_with("%RETRY%"));
    format!(
        "{offset} {} {} {} {kind} diwan {} {offset}",
        field("popTime"),
        field("invisibleTime"),
        field("reviveQid"),
        message.queue_id,
        offset = message.queue_offset,
    )
}

fn ack_fields(extra: &str) -> [(&'static str, &str); 5] {
    [
        ("consumerGroup", "popping"),
        ("topic", "orders"),
        ("queueId", "0"),
        ("offset", extra.rsplit(' ').next().unwrap()),
        ("extraInfo", extra),
    ]
}

#[test]
fn popped_messages_are_redelivered_until_acknowledged() {
    let root = tempfile::tempdir().unwrap();
    let queue = start_queue(root.path());
    queue.mq_cli(&["topic", "create", "orders", "--queues", "1"]);
    let mut client = queue.connect();
    assert_eq!(
        client
            .call(code::SEND_MESSAGE_V2, &SEND_FIELDS, b"m")
            .0
            .code,
        0
    );

    // The first pop hides the message for only 100 ms.
    let (first, body) = client.call(code::POP_MESSAGE, &pop_fields("100"), b"");
    let message = Message::read(&body).unwrap().0;
    let expired_receipt = extra_info(&first, &message);
    assert_eq!((message.body, message.reconsume_times), (&b"m"[..], 0));

    // The second pop gets it again, which invalidates the first receipt.
    let (redelivery, body) = client.call(code::POP_MESSAGE, &pop_fields("60000"), b"");
    let message = Message::read(&body).unwrap().0;
    assert_eq!((message.body, message.reconsume_times), (&b"m"[..], 1));
    let rejected = client
        .call(code::ACK_MESSAGE, &ack_fields(&expired_receipt), b"")
        .0;
    assert_eq!(rejected.code, response::NO_MESSAGE);

    // Changing the invisible time also replaces the receipt.
    let receipt = extra_info(&redelivery, &message);
    let hide = [&ack_fields(&receipt)[..], &[("invisibleTime", "30000")]].concat();
    let (hidden, _) = client.call(code::CHANGE_MESSAGE_INVISIBLETIME, &hide, b"");
    assert_eq!(hidden.code, 0);
    assert_ne!(
        client
            .call(code::ACK_MESSAGE, &ack_fields(&receipt), b"")
            .0
            .code,
        0
    );
    let extended_receipt = extra_info(&hidden, &message);
    assert_eq!(
        client
            .call(code::ACK_MESSAGE, &ack_fields(&extended_receipt), b"")
            .0
            .code,
        0
    );

    // The queue is empty now. Field 5 is `pollTime`.
    let mut no_wait = pop_fields("1000");
    no_wait[5].1 = "0";
    let (empty, _) = client.call(code::POP_MESSAGE, &no_wait, b"");
    assert_eq!(empty.code, response::POLLING_TIMEOUT);

    // Invalid pops and malformed receipts are rejected.
    for (name, wrong) in [
        ("invisibleTime", "0"),
        ("invisibleTime", "x"),
        ("topic", "nowhere"),
    ] {
        let fields = pop_fields("1000")
            .map(|(field, original)| (field, if field == name { wrong } else { original }));
        let (reply, _) = client.call(code::POP_MESSAGE, &fields, b"");
        assert_ne!(reply.code, 0, "{name} {wrong}");
    }

    for receipt in ["", "x", "0 1 2", "0 18446744073709551615 9 0 0 diwan 0 0"] {
        assert_ne!(
            client
                .call(code::ACK_MESSAGE, &ack_fields(receipt), b"")
                .0
                .code,
            0
        );
    }
}

/// Waits until `seen` has at least `count` entries.
#[track_caller]
fn wait_for_messages(seen: &Mutex<Vec<String>>, count: usize) -> impl Future<Output = Vec<String>> {
    eventually_value_async(
        async move || seen.lock().clone(),
        move |messages| messages.len() >= count,
    )
}

#[test]
fn rust_client_sends_commits_transactions_and_consumes() {
    let root = tempfile::tempdir().unwrap();
    let checks = "transaction_check_after_ms = 200\ntransaction_check_every_ms = 200\n";
    let mut queue = start_queue_with(root.path(), checks);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        let options = MqOptions::new([queue.name_server.clone()]);
        let message = |text: &str| diwan::mq::Message::new("orders", text.to_owned()).key(text);
        // On a busy machine, a check can arrive before the test finishes its own transaction.
        let producer =
            Producer::with_checks("shop", options.clone(), async |message| {
                match &message.body[..] {
                    b"forgotten" => Decision::Commit,
                    b"never" => Decision::Rollback,
                    _ => Decision::Unknown,
                }
            });
        let producer = producer.await.unwrap();
        let sent = producer.send(message("sent").tag("a")).await.unwrap();
        assert!(sent.is_durable && sent.id.len() == 32);

        // The consumer rejects the first delivery of the message `sent`.
        let received_texts: Arc<Mutex<Vec<String>>> = Arc::default();
        let handler_texts = received_texts.clone();
        let consumer = Consumer::start("billing", options, [("orders", "*")], move |message| {
            let handler_texts = handler_texts.clone();
            async move {
                let text = String::from_utf8(message.body.to_vec())?;
                assert_eq!(message.keys().next(), Some(&*text));
                handler_texts.lock().push(text.clone());
                match (&*text, message.times) {
                    ("sent", 0) => Err(HandlerFailure("not now".to_owned())),
                    _ => Ok(()),
                }
            }
        });
        let consumer = consumer.await.unwrap();
        assert_eq!(wait_for_messages(&received_texts, 1).await, ["sent"]);

        // Only a committed transaction becomes visible.
        let committed = producer.begin(message("committed")).await.unwrap();
        let rolled_back = producer.begin(message("rolled back")).await.unwrap();
        committed.commit().await.unwrap();
        rolled_back.rollback().await.unwrap();
        assert_eq!(
            wait_for_messages(&received_texts, 2).await,
            ["sent", "committed"]
        );

        // These two transactions are never finished, so the node checks their status with the
        // producer.
        drop(producer.begin(message("forgotten")).await.unwrap());
        drop(producer.begin(message("never")).await.unwrap());
        assert_eq!(wait_for_messages(&received_texts, 3).await[2], "forgotten");

        queue.node.kill();
        queue.node.restart();
        producer.send(message("after")).await.unwrap();
        // A message that the consumer rejected is redelivered after ten seconds.
        let mut all = wait_for_messages(&received_texts, 5).await;
        all.sort();
        assert_eq!(all, ["after", "committed", "forgotten", "sent", "sent"]);
        consumer.stop().await;

        let without_name_servers =
            Producer::start("shop", MqOptions::new(Vec::<String>::new())).await;
        assert!(matches!(
            without_name_servers.err(),
            Some(MqError::Options(_))
        ));
    });
}

#[test]
fn a_topic_has_queues_in_each_log() {
    let root = tempfile::tempdir().unwrap();
    let queue = start_queue_with(root.path(), "logs = 2\n");
    queue.mq_cli(&["topic", "create", "orders", "--queues", "1"]);

    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let expected: Vec<String> = (0..10).map(|number| number.to_string()).collect();
    runtime.block_on(async {
        let options = MqOptions::new([queue.name_server.clone()]);
        let producer = Producer::start("shop", options.clone()).await.unwrap();
        for text in &expected {
            let message = diwan::mq::Message::new("orders", text.clone());
            producer.send(message).await.unwrap();
        }

        let received_texts: Arc<Mutex<Vec<String>>> = Arc::default();
        let handler_texts = received_texts.clone();
        let consumer = Consumer::start("billing", options, [("orders", "*")], move |message| {
            let handler_texts = handler_texts.clone();
            async move {
                let text = String::from_utf8(message.body.to_vec())?;
                handler_texts.lock().push(text);
                Ok(())
            }
        });
        let consumer = consumer.await.unwrap();

        let mut all = wait_for_messages(&received_texts, 10).await;
        all.sort();
        assert_eq!(all, expected);
        consumer.stop().await;
    });

    // Each log appears as a broker. Its queue 0 has five messages, all consumed.
    let lag = queue.mq_cli(&["lag", "billing"]);
    for broker in ["diwan ", "diwan_1 "] {
        let row = lag
            .lines()
            .find(|line| line.starts_with("orders") && line.contains(broker));
        let row = row.unwrap_or_else(|| panic!("{broker}: {lag}"));
        let columns: Vec<&str> = row.split_whitespace().collect();
        assert_eq!(columns[2..6], ["0", "5", "5", "0"], "{lag}");
    }

    let all = queue.mq_cli(&["tail", "orders", "--once", "--from", "2020-01-01T00:00:00Z"]);
    assert_eq!(all.lines().count(), 10, "{all}");
}

/// Creating or deleting an access key takes effect immediately.
#[test]
fn access_keys_can_be_created_and_deleted_at_runtime() {
    let root = tempfile::tempdir().unwrap();
    let nacos = free_address();
    let apollo = free_address();
    let settings = format!("login = true\n[config]\nnacos = '{nacos}'\napollo = '{apollo}'\n");
    let queue = start_queue_with(root.path(), &settings);
    queue.node.wait_for_ok("GET /config/v1/users", "");

    // Saves the key `shop` and returns its secret. Without permissions, it deletes the key.
    let key = |permissions: &[&str]| {
        let admin_arguments = ["user", "--admin", &queue.node.admin, "key", "shop"];
        let (code, out, err) = decode_output(
            diwan()
                .args(admin_arguments)
                .args(permissions)
                .output()
                .unwrap(),
        );
        assert_eq!(code, 0, "{permissions:?}: {err}");
        out.trim().to_owned()
    };

    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let send = |topic: &str, secret: &str| {
        let mut options = MqOptions::new([queue.name_server.clone()]);
        options.access = (!secret.is_empty()).then(|| Access {
            key: "shop".to_owned(),
            secret: secret.to_owned(),
        });
        options.send_timeout = Duration::from_secs(1);
        runtime.block_on(async {
            let producer = Producer::start("shop", options).await?;
            producer.send(diwan::mq::Message::new(topic, "x")).await
        })
    };

    assert!(send("orders", "").is_err());
    let secret = key(&["send:orders"]);
    eventually("the new key to be accepted", || send("orders", &secret));
    assert!(send("stock", &secret).is_err());

    assert_eq!(key(&[]), "Deleted access key shop.");
    eventually("the deleted key to be rejected", || {
        send("orders", &secret).is_err()
    });
}

#[test]
fn async_topic_acknowledges_once_the_leader_has_the_message() {
    let root = tempfile::tempdir().unwrap();
    let queue = start_queue(root.path());
    queue.mq_cli(&["topic", "create", "orders", "--durability", "async"]);
    let topic = queue.node.http("GET /mq/v1/topics/orders", "").1;
    assert!(topic.contains(r#""durability":"async""#), "{topic}");

    let rejected = queue
        .node
        .http("PUT /mq/v1/topics/orders", r#"{"durability": "none"}"#);
    assert_eq!(rejected.0, 400, "{rejected:?}");

    let mut client = queue.connect();
    let (reply, _) = client.call(code::SEND_MESSAGE_V2, &SEND_FIELDS, b"one");
    assert_eq!(reply.code, response::SUCCESS, "{reply:?}");
    // The offset is -1 until the message is durable, which it may already be.
    let offset = reply.fields.get("queueOffset").unwrap();
    assert!(["-1", "0"].contains(&offset), "{reply:?}");

    queue
        .node
        .wait_for_response("GET /mq/v1/topics/orders", "", |_, topic| {
            topic.contains(r#""next":1"#)
        });
    let metrics = queue.node.http("GET /metrics", "").1;
    assert!(
        metrics.contains("\ndiwan_mq_not_kept_total 0\n"),
        "{metrics}"
    );
}

#[test]
fn topic_change_by_a_client_is_audited() {
    let root = tempfile::tempdir().unwrap();
    let queue = start_queue(root.path());
    let topic = [
        ("topic", "bills"),
        ("readQueueNums", "2"),
        ("writeQueueNums", "2"),
        ("perm", "6"),
        ("topicFilterType", "SINGLE_TAG"),
    ];

    let (reply, _) = queue
        .connect()
        .call(code::UPDATE_AND_CREATE_TOPIC, &topic, b"");
    assert_eq!(reply.code, response::SUCCESS, "{reply:?}");
    queue
        .node
        .wait_for_response("GET /audit?contains=RocketMQ", "", |_, log| {
            log.contains("set topic bills") && log.contains("127.0.0.1")
        });
}

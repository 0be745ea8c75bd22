//! Filters, traces, system topics and admin requests of the message queue.

use std::collections::BTreeSet;

use diwan_wire_rocketmq::codes::{request as code, response};
use diwan_wire_rocketmq::proto::{
    self, AckMessageEntry, AckMessageRequest, Code, FilterExpression, FilterType,
    ReceiveMessageRequest, ReceiveMessageResponse, Received, Resource, SendMessageRequest,
    Timestamp,
};
use diwan_wire_rocketmq::{Message, Properties};
use prost::Message as _;
use serde_json::{Value, json};

use crate::mq::{SEND_FIELDS, pop_fields, pull_fields, start_queue_with};
use crate::mq_groups::{override_fields, send_message, start_with_orders_topic};
use crate::mq_grpc as grpc;
use crate::support::remoting::Client;

type Fields<'a> = [(&'static str, &'a str)];

fn decode_messages(mut body: &[u8]) -> Vec<Message<'_>> {
    let mut messages = Vec::new();
    while !body.is_empty() {
        let length = u32::from_be_bytes(body[..4].try_into().unwrap()) as usize;
        messages.push(Message::read(body).unwrap().0);
        body = &body[length..];
    }
    messages
}

/// Sends a request that must succeed, and returns the body of its response.
fn request_ok(client: &mut Client, code: i32, fields: &Fields<'_>, body: &str) -> Vec<u8> {
    let (response, body) = client.call(code, fields, body.as_bytes());
    assert_eq!(response.code, 0, "request {code}: {:?}", response.remark);
    body
}

fn request_json(client: &mut Client, code: i32, fields: &Fields<'_>) -> Value {
    diwan_wire_rocketmq::json::parse(&request_ok(client, code, fields, "")).unwrap()
}

fn consume_bodies(client: &mut Client, code: i32, fields: &Fields<'_>) -> Vec<String> {
    let body = request_ok(client, code, fields, "");
    let text = |message: Message<'_>| String::from_utf8_lossy(message.body).into_owned();
    decode_messages(&body).into_iter().map(text).collect()
}

/// Pulls from `offset` until the broker reports `end` as the next offset. On a busy host, one pull
/// reaches its time limit for filters earlier.
fn pull_until(
    client: &mut Client,
    code: i32,
    fields: &Fields<'_>,
    offset: &str,
    end: &str,
) -> Vec<String> {
    let mut bodies = Vec::new();
    let mut offset = offset.to_owned();
    while offset != end {
        let (response, body) = client.call(
            code,
            &override_fields(fields, &[("queueOffset", &offset)]),
            b"",
        );
        let messages = decode_messages(&body).into_iter();
        bodies.extend(messages.map(|message| String::from_utf8_lossy(message.body).into_owned()));

        let next = response.fields.get("nextBeginOffset").unwrap();
        assert_ne!(next, offset, "{:?}", response.remark);
        next.clone_into(&mut offset);
    }
    bodies
}

fn subscribe_with_filter(client: &mut Client, expression: &str, version: u64) {
    let subscription = json!({
        "topic": "orders", "subString": expression, "expressionType": "SQL92", "subVersion": version,
    });
    let heartbeat = json!({
        "clientID": "c",
        "producerDataSet": [{"groupName": "shop"}],
        "consumerDataSet": [{"groupName": "billing", "subscriptionDataSet": [subscription]}],
    });
    request_ok(client, code::HEART_BEAT, &[], &heartbeat.to_string());
}

fn long_poll_fields<'a>(topic: &'a str, offset: &'a str) -> Vec<(&'static str, &'a str)> {
    override_fields(
        &pull_fields(offset, "0"),
        &[("topic", topic), ("sysFlag", "2")],
    )
}

async fn receive_over_grpc(
    client: &mut grpc::Client,
    request: &ReceiveMessageRequest,
) -> Vec<proto::Message> {
    let request = grpc::grpc_frame(&request.encode_to_vec());
    let (_, responses) = grpc::call_streaming(client, "ReceiveMessage", request).await;
    let messages =
        responses.into_iter().filter_map(|response| {
            match ReceiveMessageResponse::decode(response).unwrap().content? {
                Received::Message(message) => Some(message),
                _ => None,
            }
        });
    messages.collect()
}

#[test]
fn sql92_filters_select_the_same_messages_on_every_consume_path() {
    const FILTER: &str = "n BETWEEN 2 AND 3 OR n = 60";
    let (_root, queue, mut client) = start_with_orders_topic();
    queue.wait_for_current_version();
    let values = (0..70).map(|n| n.to_string()).chain(["text".to_owned()]);

    // Send 71 messages with the property `n`. The last value is not a number, so it causes one
    // filter error.
    let offsets: Vec<String> = values
        .map(|n| {
            send_message(
                &mut client,
                &[("i", &format!("n\u{1}{n}\u{2}"))],
                n.as_bytes(),
            )
        })
        .collect();
    let expected = ["2", "3", "60"];

    // A pull needs the filter either in the request or from an earlier heartbeat.
    let sql = override_fields(&pull_fields("0", "0"), &[("expressionType", "SQL92")]);
    let (unknown, _) = client.call(code::PULL_MESSAGE, &sql, b"");
    assert_eq!(unknown.code, response::SUBSCRIPTION_NOT_EXIST);
    let with_filter = override_fields(&sql, &[("subscription", FILTER)]);
    assert_eq!(
        pull_until(
            &mut client,
            code::LITE_PULL_MESSAGE,
            &with_filter,
            "0",
            "71"
        ),
        expected
    );

    let (_, metrics) = queue.node.http("GET /metrics", "");
    assert!(metrics.contains("diwan_mq_filter_errors_total 1\n"));
    assert!(pull_until(&mut client, code::PULL_MESSAGE, &with_filter, "61", "71").is_empty());

    // A filter from a heartbeat applies only if its version is at least that of the pull.
    subscribe_with_filter(&mut client, "FALSE", 1);
    let newer = override_fields(&sql, &[("subVersion", "2")]);
    let (outdated, _) = client.call(code::PULL_MESSAGE, &newer, b"");
    assert_eq!(outdated.code, response::SUBSCRIPTION_NOT_LATEST);
    subscribe_with_filter(&mut client, FILTER, 2);
    assert_eq!(
        pull_until(&mut client, code::PULL_MESSAGE, &newer, "0", "71"),
        expected
    );

    // Send message 3 back, so that it appears in the retry topic.
    let back = [
        ("group", "billing"),
        ("offset", &offsets[3]),
        ("delayLevel", "1"),
    ];
    request_ok(&mut client, code::CONSUMER_SEND_MSG_BACK, &back, "");

    let filtered = [("expType", "SQL92"), ("exp", FILTER), ("maxMsgNums", "32")];
    let filtered = override_fields(&pop_fields("200"), &filtered);
    // The second round waits for the redelivery of the unacknowledged messages.
    for _ in 0..2 {
        let mut popped = std::collections::BTreeSet::new();
        while popped.len() < expected.len() {
            popped.extend(consume_bodies(&mut client, code::POP_MESSAGE, &filtered));
        }
        assert_eq!(Vec::from_iter(popped), expected);
    }
    let retries = long_poll_fields("%RETRY%billing", "0");
    assert_eq!(
        consume_bodies(&mut client, code::PULL_MESSAGE, &retries),
        ["3"]
    );

    // Receive over gRPC.
    let request = grpc::receive_request_body("receiving", "orders", 30_000);
    let mut request = ReceiveMessageRequest::decode(&*request).unwrap();
    request.long_polling_timeout = Some(proto::Duration::from_ms(15_000));
    request.filter_expression = Some(FilterExpression {
        r#type: FilterType::Sql.into(),
        expression: FILTER.to_owned(),
    });

    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let mut client = grpc::connect_grpc(&queue.grpc).await;
        for n in expected {
            assert_eq!(receive_over_grpc(&mut client, &request).await[0].body, n);
        }
    });
}

#[test]
fn system_topics_follow_the_configured_names_and_are_listed_once_they_are_used() {
    let root = tempfile::tempdir().unwrap();
    let settings = "cluster = 'east'\nbroker_name = 'east-a'\ncreate_topics = false";
    let queue = start_queue_with(root.path(), settings);
    let mut client = queue.connect();
    let system = request_json(&mut client, code::GET_SYSTEM_TOPIC_LIST_FROM_BROKER, &[]);

    // System topics have routes from the start, but the admin API does not list them yet.
    for topic in ["east", "east-a", "east_REPLY_TOPIC", "RMQ_SYS_TRACE_TOPIC"] {
        let route = request_json(
            &mut client,
            code::GET_ROUTEINFO_BY_TOPIC,
            &[("topic", topic)],
        );
        assert_eq!(route["brokerDatas"][0]["cluster"], "east");
        assert_eq!(route["brokerDatas"][0]["brokerName"], "east-a");
        assert!(
            system["topicList"]
                .as_array()
                .unwrap()
                .contains(&topic.into())
        );
    }

    let topic_count = |query: &str| {
        let (_, list) = queue.node.http(&format!("GET /mq/v1/topics?{query}"), "");
        serde_json::from_str::<Value>(&list).unwrap()["topics"]
            .as_array()
            .unwrap()
            .len()
    };
    assert_eq!(topic_count(""), 0);

    // A trace message has the IDs of all messages that it describes as its keys.
    let ids: Vec<String> = (0..500).map(|number| format!("id{number}")).collect();
    let keys = format!("KEYS\u{1}{}\u{2}", ids.join(" "));
    let trace = override_fields(&SEND_FIELDS, &[("b", "RMQ_SYS_TRACE_TOPIC"), ("i", &keys)]);
    let (sent, _) = client.call(code::SEND_MESSAGE_V2, &trace, b"Pub");
    assert_eq!(sent.fields.get("TRACE_ON"), Some("true"));

    let by_key = [("topic", "RMQ_SYS_TRACE_TOPIC"), ("key", "id499")];
    let body = request_ok(&mut client, code::QUERY_MESSAGE, &by_key, "");
    let region = Properties::find(decode_messages(&body)[0].properties, "MSG_REGION");
    assert_eq!(region, Some("DefaultRegion"));
    assert_eq!(
        ["", "system=true", "system=false"].map(topic_count),
        [1, 1, 0]
    );
}

#[test]
fn custom_delay_levels_apply_to_sends_and_retries_and_dead_letters_are_readable() {
    let root = tempfile::tempdir().unwrap();
    let queue = start_queue_with(root.path(), "delay_levels = '1h 1s 0s'");
    queue.wait_for_current_version();
    let mut client = queue.connect();
    subscribe_with_filter(&mut client, "TRUE", 0);
    let sent_ms = jiff::Timestamp::now().as_millisecond();
    send_message(&mut client, &[("i", "DELAY\u{1}1\u{2}")], b"in an hour");
    send_message(&mut client, &[("i", "DELAY\u{1}2\u{2}")], b"in a second");

    let found = request_ok(
        &mut client,
        code::PULL_MESSAGE,
        &long_poll_fields("orders", "0"),
        "",
    );
    let message = &decode_messages(&found)[0];
    assert_eq!(message.body, b"in a second");
    assert_eq!(Properties::find(message.properties, "DELAY"), Some("2"));
    assert!(
        message.stored_ms >= sent_ms + 900,
        "the store time is the due time"
    );

    let offset = message.physical_offset.to_string();
    for (level, topic) in [("0", "%RETRY%billing"), ("-1", "%DLQ%billing")] {
        let back = [
            ("group", "billing"),
            ("offset", &offset),
            ("delayLevel", level),
        ];
        request_ok(&mut client, code::CONSUMER_SEND_MSG_BACK, &back, "");
        let immediately = override_fields(&pull_fields("0", "0"), &[("topic", topic)]);
        assert_eq!(
            consume_bodies(&mut client, code::PULL_MESSAGE, &immediately),
            ["in a second"]
        );
    }
}

#[test]
fn a_send_with_an_older_route_is_stored_in_a_readable_queue() {
    let (_root, queue, mut client) = start_with_orders_topic();
    queue.wait_for_current_version();
    for (read, write, requested, expected) in [
        ("8", "2", "5", Ok("5")),
        ("2", "2", "5", Ok("1")),
        // Producers retry this error on another broker.
        ("2", "0", "1", Err(response::NO_PERMISSION)),
    ] {
        let topic = [
            ("topic", "orders"),
            ("readQueueNums", read),
            ("writeQueueNums", write),
        ];
        request_ok(&mut client, code::UPDATE_AND_CREATE_TOPIC, &topic, "");
        let fields = override_fields(&SEND_FIELDS, &[("e", requested), ("i", "")]);
        let (sent, _) = client.call(code::SEND_MESSAGE_V2, &fields, b"order");
        assert_eq!(sent.fields.get("queueId").ok_or(sent.code), expected);
    }
}

#[test]
fn a_grpc_namespace_selects_the_prefixed_topic_only_if_it_exists() {
    let (_root, queue, mut remoting) = start_with_orders_topic();
    queue.mq_cli(&["topic", "create", "dev%orders", "--queues", "1"]);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    // `dev%orders` exists, but `test%orders` does not, so the second round uses the plain names.
    for (namespace, topic, group) in [
        ("dev", "dev%orders", "dev%billing"),
        ("test", "orders", "billing"),
    ] {
        let resource = |name: &str| {
            Some(Resource {
                resource_namespace: namespace.to_owned(),
                name: name.to_owned(),
            })
        };

        let mut message = grpc::test_message("", namespace, b"order".to_vec());
        let due = Some(Timestamp::from_unix_ms(1_000));
        message.topic = resource("orders");
        message
            .system_properties
            .as_mut()
            .unwrap()
            .delivery_timestamp = due;

        let mut request =
            ReceiveMessageRequest::decode(&*grpc::receive_request_body("", "", 30_000)).unwrap();
        request.group = resource("billing");
        request.message_queue.as_mut().unwrap().topic = resource("orders");

        // Send, receive and acknowledge. The client sees its own namespace in both cases.
        runtime.block_on(async {
            let mut client = grpc::connect_grpc(&queue.grpc).await;
            let ok = (0, Code::Ok.into());
            let messages = vec![message];
            let send = grpc::grpc_frame(&SendMessageRequest { messages }.encode_to_vec());
            assert_eq!(
                grpc::call_for_status(&mut client, "SendMessage", send).await,
                ok
            );
            let received = receive_over_grpc(&mut client, &request).await.remove(0);
            let system = received.system_properties.unwrap();
            // The clients compare a CRC-32 in different formats.
            assert_eq!(
                system.body_digest.as_ref().unwrap().r#type(),
                proto::DigestType::Md5
            );
            assert_eq!(received.topic, resource("orders"));
            assert_eq!(system.delivery_timestamp, due);

            let ack = AckMessageRequest {
                group: resource("billing"),
                topic: received.topic,
                entries: vec![AckMessageEntry {
                    message_id: system.message_id,
                    receipt_handle: system.receipt_handle.unwrap(),
                }],
            };
            let ack = grpc::grpc_frame(&ack.encode_to_vec());
            assert_eq!(
                grpc::call_for_status(&mut client, "AckMessage", ack).await,
                ok
            );
        });

        // The remoting protocol shows which topic and group were really used.
        let groups = request_json(
            &mut remoting,
            code::QUERY_TOPIC_CONSUME_BY_WHO,
            &[("topic", topic)],
        );
        assert_eq!(groups["groupList"], json!([group]));
    }
}

#[test]
fn admin_requests_report_real_figures_and_changes_are_audited() {
    let (_root, queue, mut client) = start_with_orders_topic();
    let client = &mut client;
    check_topic_list_is_created_atomically(client);

    // Send three messages of five bytes, of which the filter selects two. Then commit offset 1 and
    // copy it to a second group.
    subscribe_with_filter(client, "n > 0", 1);
    for n in ["0", "1", "2"] {
        send_message(client, &[("i", &format!("n\u{1}{n}\u{2}"))], b"12345");
    }
    assert_eq!(
        consume_bodies(client, code::PULL_MESSAGE, &pull_fields("0", "0")).len(),
        2
    );

    let commit = override_fields(&pull_fields("0", "0"), &[("commitOffset", "1")]);
    request_ok(client, code::UPDATE_CONSUMER_OFFSET, &commit, "");
    let clone = [("srcGroup", "billing"), ("destGroup", "copy")];
    request_ok(client, code::CLONE_GROUP_OFFSET, &clone, "");

    check_reported_figures(client);

    let settings = String::from_utf8(request_ok(client, code::GET_BROKER_CONFIG, &[], "")).unwrap();
    assert!(settings.contains("\nmessageDelayLevel=1s 5s 10s 30s 1m "));
    queue
        .node
        .wait_for_response("GET /audit?contains=RocketMQ", "", |_, log| {
            log.contains("set topics a, b")
                && log.contains("copy offsets of group billing to group copy")
        });
}

/// Creates the topics `a` and `b`. A list with an invalid name creates none of its topics.
fn check_topic_list_is_created_atomically(client: &mut Client) {
    let topics = |names: [&str; 2]| {
        let topic = |name| json!({"topicName": name, "readQueueNums": 1, "writeQueueNums": 1});
        json!({"topicConfigList": names.map(topic)}).to_string()
    };
    request_ok(
        client,
        code::UPDATE_AND_CREATE_TOPIC_LIST,
        &[],
        &topics(["a", "b"]),
    );

    let invalid = topics(["c", "d d"]);
    let (rejected, _) = client.call(code::UPDATE_AND_CREATE_TOPIC_LIST, &[], invalid.as_bytes());
    assert_eq!(rejected.code, response::INVALID_PARAMETER);
    let all = request_json(client, code::GET_ALL_TOPIC_CONFIG, &[]);
    let names: BTreeSet<_> = all["topicConfigTable"]
        .as_object()
        .unwrap()
        .keys()
        .cloned()
        .collect();
    assert!(names.contains("b") && !names.contains("c"));
}

/// Checks one field of each admin response against the messages and offsets of the calling test.
fn check_reported_figures(client: &mut Client) {
    let subscription = [("group", "billing"), ("topic", "orders")];
    let records = override_fields(&pull_fields("0", "0"), &[("index", "0"), ("count", "3")]);
    let counter = |name, key| vec![("statsName", name), ("statsKey", key)];
    let runtime = code::GET_BROKER_RUNTIME_INFO;
    let stats = code::VIEW_BROKER_STATS_DATA;

    for (code, fields, pointer, expected) in [
        (runtime, vec![], "/table/msgPutTotalTodayNow", json!("3")),
        (runtime, vec![], "/table/msgGetTotalTodayNow", json!("2")),
        (runtime, vec![], "/table/putMessageSizeTotal", json!("15")),
        (
            stats,
            counter("TOPIC_PUT_NUMS", "orders"),
            "/statsDay/sum",
            json!(3),
        ),
        (
            stats,
            counter("TOPIC_PUT_SIZE", "orders"),
            "/statsDay/avgpt",
            json!(5.0),
        ),
        (
            stats,
            counter("GROUP_GET_SIZE", "orders@billing"),
            "/statsDay/sum",
            json!(10),
        ),
        (
            code::GET_ALL_CONSUMER_OFFSET,
            vec![],
            "/offsetTable/orders@copy/0",
            json!(1),
        ),
        (
            code::GET_BROKER_CONSUME_STATS,
            vec![],
            "/totalDiff",
            json!(4),
        ),
        (
            code::GET_ALL_PRODUCER_INFO,
            vec![],
            "/data/shop/0/clientId",
            json!("c"),
        ),
        (
            code::QUERY_CONSUME_QUEUE,
            records.clone(),
            "/queueData/0/eval",
            json!(false),
        ),
        (
            code::QUERY_CONSUME_QUEUE,
            records,
            "/queueData/2/eval",
            json!(true),
        ),
        (
            code::QUERY_SUBSCRIPTION_BY_CONSUMER,
            subscription.to_vec(),
            "/subscriptionData/subString",
            json!("n > 0"),
        ),
        (
            code::QUERY_CONSUME_TIME_SPAN,
            subscription.to_vec(),
            "/consumeTimeSpanSet/1/maxTimeStamp",
            json!(-1),
        ),
    ] {
        let response = request_json(client, code, &fields);
        assert_eq!(
            response.pointer(pointer),
            Some(&expected),
            "{code}: {response}"
        );
    }
}

//! Sends every RocketMQ request listed in docs/reference/permissions.md with every kind of access
//! key.

use std::collections::BTreeSet;
use std::net::TcpStream;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use diwan_wire_rocketmq::codes::response::{NO_PERMISSION, REQUEST_CODE_NOT_SUPPORTED};
use diwan_wire_rocketmq::proto::{self, Code, StatusResponse};
use prost::Message as _;

use super::client::grpc_frame;
use super::node::{PASSWORD, hmac_sha1};
use super::permissions::Fixture;
use super::table::{permission_rows, read_repository_file};
use crate::support::remoting;

/// The queue has access keys instead of users. A user's password must not work as a key, so the
/// first four callers have none.
const QUEUE_CALLERS: [&str; 12] = [
    "anonymous",
    "viewer",
    "operator",
    "other-grantee",
    "other-key",
    "producer",
    "reader",
    "member",
    "consumer",
    "granted",
    "granted-reader",
    "root",
];

/// Returns the secret with which a caller signs requests to the queue.
fn queue_secret<'f>(fixture: &'f Fixture, caller: &str) -> Option<&'f str> {
    match caller {
        "anonymous" => None,
        "viewer" | "operator" | "other-grantee" => Some(PASSWORD),
        key => Some(&fixture.secrets[key]),
    }
}

fn send_command(fixture: &Fixture, client: &mut remoting::Client, code: i32, caller: &str) -> i32 {
    // The body names the group and the topic in the form of each request.
    let body = br#"{
        "consumerGroup": "billing", "group": "billing", "topic": "orders",
        "mqSet": [{"topic": "orders"}], "subscriptionData": {"topic": "orders"},
        "consumerDataSet": [{"groupName": "billing", "subscriptionDataSet": [{"topic": "orders"}]}],
        "acks": [{"c": "billing", "t": "orders", "r": "0", "q": 0, "so": 0, "pt": 0, "it": 0, "b": ""}]
    }"#;

    // The signature covers the values in the order of their names.
    let mut fields = vec![
        ("AccessKey", caller),
        ("b", "orders"),
        ("consumerGroup", "billing"),
        ("group", "billing"),
        ("topic", "orders"),
    ];

    let content: Vec<u8> = fields
        .iter()
        .flat_map(|(_, value)| value.bytes())
        .chain(*body)
        .collect();
    let signature =
        queue_secret(fixture, caller).map(|secret| STANDARD.encode(hmac_sha1(secret, &content)));
    fields.extend(
        signature
            .as_deref()
            .map(|signature| ("Signature", signature)),
    );

    client.call(code, &fields, body).0.code
}

#[tokio::test]
async fn rocketmq_commands_accept_exactly_the_listed_callers() {
    let mut fixture = Fixture::start().await;
    let constants = read_repository_file("wire/rocketmq/src/codes.rs")
        + &read_repository_file("wire/rocketmq/src/name_server.rs");
    let constants = constants
        .lines()
        .filter_map(|line| line.split_once(": i32 = "));
    let constants = constants.filter_map(|(_, value)| value.replace(['_', ';'], "").parse().ok());
    let codes: BTreeSet<i32> = constants.chain(0..500).collect();

    for port in ["mq.name_server", "mq.broker"] {
        let mut client = remoting::Client(TcpStream::connect(fixture.node.address(port)).unwrap());
        let mut listed = BTreeSet::new();
        for row in permission_rows().iter().filter(|row| row.port == port) {
            let code = row.request.split(' ').next().unwrap().parse().unwrap();
            listed.insert(code);
            let passes =
                |caller: &&str| send_command(&fixture, &mut client, code, caller) != NO_PERMISSION;
            let admitted = QUEUE_CALLERS.into_iter().filter(passes).collect();
            fixture.record_mismatch(row, &row.request, &QUEUE_CALLERS, &admitted);
        }

        let is_served = |code: &i32| {
            send_command(&fixture, &mut client, *code, "root") != REQUEST_CODE_NOT_SUPPORTED
        };
        assert_eq!(
            codes
                .iter()
                .copied()
                .filter(is_served)
                .collect::<BTreeSet<_>>(),
            listed
        );
    }

    fixture.assert_no_mismatches();
}

/// Returns a minimal request for `method` that names the topic `orders` and the group `billing`,
/// if it has fields for them.
fn grpc_request_body(method: &str) -> Vec<u8> {
    let resource = |name: &str| {
        Some(proto::Resource {
            resource_namespace: String::new(),
            name: name.to_owned(),
        })
    };

    let topic = resource("orders");
    let group = resource("billing");
    match method {
        "SendMessage" => {
            let properties = proto::SystemProperties {
                message_id: "1".to_owned(),
                ..Default::default()
            };
            let message = proto::Message {
                topic,
                system_properties: Some(properties),
                body: "x".into(),
                ..Default::default()
            };
            proto::SendMessageRequest {
                messages: vec![message],
            }
            .encode_to_vec()
        }
        "ReceiveMessage" => proto::ReceiveMessageRequest {
            group,
            message_queue: Some(proto::MessageQueue {
                topic,
                ..Default::default()
            }),
            long_polling_timeout: Some(proto::Duration::from_ms(1)),
            ..Default::default()
        }
        .encode_to_vec(),
        "Telemetry" => {
            let subscription = proto::Subscription {
                group,
                subscriptions: vec![proto::SubscriptionEntry {
                    topic,
                    expression: None,
                }],
                ..Default::default()
            };
            let settings = proto::Settings {
                pub_sub: Some(proto::PubSub::Subscription(subscription)),
                ..Default::default()
            };
            proto::TelemetryCommand {
                command: Some(proto::Telemetry::Settings(settings)),
                status: None,
            }
            .encode_to_vec()
        }
        "QueryAssignment" => proto::QueryAssignmentRequest {
            topic,
            group,
            endpoints: None,
        }
        .encode_to_vec(),
        // The first field of these requests is the topic.
        "QueryRoute" | "EndTransaction" | "RecallMessage" => proto::QueryRouteRequest {
            topic,
            endpoints: None,
        }
        .encode_to_vec(),
        "Heartbeat" | "NotifyClientTermination" => {
            proto::NotifyClientTerminationRequest { group }.encode_to_vec()
        }
        // The first fields of all other requests are the group and the topic.
        _ => proto::AckMessageRequest {
            group,
            topic,
            entries: Vec::new(),
        }
        .encode_to_vec(),
    }
}

#[tokio::test]
async fn rocketmq_grpc_methods_accept_exactly_the_listed_callers() {
    let mut fixture = Fixture::start().await;
    let client = fixture.node.connect("mq.grpc").await;

    for row in permission_rows().iter().filter(|row| row.port == "mq.grpc") {
        let mut admitted = BTreeSet::new();
        for caller in QUEUE_CALLERS {
            let now = jiff::Timestamp::now()
                .strftime("%Y%m%dT%H%M%SZ")
                .to_string();
            let mut headers = vec![
                ("content-type", "application/grpc".to_owned()),
                ("x-mq-client-id", caller.to_owned()),
            ];
            // A caller with a key signs the current time, as RocketMQ's gRPC clients do.
            if let Some(secret) = queue_secret(&fixture, caller) {
                let signature = hmac_sha1(secret, now.as_bytes());
                let signature: String = signature
                    .as_ref()
                    .iter()
                    .map(|byte| format!("{byte:02X}"))
                    .collect();
                let value = format!(
                    "MQv2-HMAC-SHA1 Credential={caller}, SignedHeaders=x-mq-date-time, Signature={signature}"
                );
                headers.extend([("authorization", value), ("x-mq-date-time", now)]);
            }

            let request = format!("POST /{}/{}", proto::SERVICE, row.request);
            let response = client
                .send(
                    &request,
                    &headers,
                    grpc_frame(&grpc_request_body(&row.request)),
                )
                .await;
            let code = response
                .grpc_message::<StatusResponse>()
                .status
                .unwrap()
                .code();
            // Any other error means that the request passed the permission check.
            admitted
                .extend((!matches!(code, Code::Unauthorized | Code::Forbidden)).then_some(caller));
        }
        fixture.record_mismatch(row, &row.request, &QUEUE_CALLERS, &admitted);
    }

    fixture.assert_no_mismatches();
}

//! Sends invalid requests to the queue's gRPC port. Each call must return a specific status, and
//! the next call must be served.

use bytes::Bytes;
use diwan_testkit::wait_timeout;
use diwan_wire_rocketmq::proto::{
    AckMessageEntry, AckMessageRequest, ChangeInvisibleDurationRequest, Code,
    Duration as ProtoDuration, EndTransactionRequest, FilterExpression, FilterType, Message,
    MessageQueue, NotifyClientTerminationRequest, PubSub, RecallMessageRequest,
    ReceiveMessageRequest, Resource, SERVICE, SendMessageRequest, Settings, StatusResponse,
    Subscription, SubscriptionEntry, SystemProperties, Telemetry, TelemetryCommand,
};
use http_body_util::{BodyExt as _, Full};
use hyper::Request;
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message as _;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::mq::{start_queue, start_queue_with};

pub type Client = SendRequest<Full<Bytes>>;

pub async fn connect_grpc(address: &str) -> Client {
    let stream = TcpStream::connect(address).await.unwrap();
    let (client, connection) = handshake(TokioExecutor::new(), TokioIo::new(stream))
        .await
        .unwrap();
    tokio::spawn(connection);
    client
}

pub fn grpc_frame(message: &[u8]) -> Vec<u8> {
    let length = (message.len() as u32).to_be_bytes();
    [&[0][..], &length, message].concat()
}

/// Returns the gRPC status of a call and the RocketMQ status code of its first message. Every
/// response type starts with a status.
pub async fn call_for_status(client: &mut Client, method: &str, body: Vec<u8>) -> (u16, i32) {
    let (status, first) = call_for_first_message(client, method, body).await;
    let first = first.map(|first| StatusResponse::decode(first).unwrap());
    (status, first.map_or(0, |first| first.status.unwrap().code))
}

/// Calls a method on a new connection, and returns the first message of the response.
pub fn call_unary<R: prost::Message + Default>(
    address: &str,
    method: &str,
    request: &impl prost::Message,
) -> R {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (_, response) = runtime.block_on(async {
        let mut client = connect_grpc(address).await;
        call_for_first_message(&mut client, method, grpc_frame(&request.encode_to_vec())).await
    });
    R::decode(response.unwrap()).unwrap()
}

/// Returns the gRPC status of a call and its first message.
async fn call_for_first_message(
    client: &mut Client,
    method: &str,
    body: Vec<u8>,
) -> (u16, Option<Bytes>) {
    let (status, messages) = call_streaming(client, method, body).await;
    (status, messages.into_iter().next())
}

/// Returns the gRPC status of a call and all of its messages.
pub async fn call_streaming(client: &mut Client, method: &str, body: Vec<u8>) -> (u16, Vec<Bytes>) {
    let path = if method.starts_with('/') {
        method.to_owned()
    } else {
        format!("/{SERVICE}/{method}")
    };
    let request = Request::post(format!("http://diwan{path}"))
        .header("content-type", "application/grpc")
        .header("x-mq-client-id", "stranger")
        .body(Full::new(body.into()));

    client.ready().await.unwrap();
    let response = client.send_request(request.unwrap());
    let response = timeout(wait_timeout(), response).await;
    let body = response
        .unwrap()
        .unwrap()
        .into_body()
        .collect()
        .await
        .unwrap();

    let trailers = body.trailers().unwrap();
    let status = trailers["grpc-status"].to_str().unwrap().parse().unwrap();

    let mut bytes = body.to_bytes();
    let mut messages = Vec::new();
    while let Some(length) = bytes.get(1..5) {
        let length = u32::from_be_bytes(length.try_into().unwrap()) as usize;
        messages.push(bytes.split_to(5 + length).slice(5..));
    }
    (status, messages)
}

pub fn resource(name: &str) -> Option<Resource> {
    Some(Resource {
        resource_namespace: String::new(),
        name: name.to_owned(),
    })
}

pub fn test_message(topic: &str, id: &str, body: Vec<u8>) -> Message {
    Message {
        topic: resource(topic),
        system_properties: Some(SystemProperties {
            message_id: id.to_owned(),
            ..SystemProperties::default()
        }),
        body: body.into(),
        ..Message::default()
    }
}

fn send_request_body(topic: &str, id: &str, body: Vec<u8>) -> Vec<u8> {
    let messages = vec![test_message(topic, id, body)];
    SendMessageRequest { messages }.encode_to_vec()
}

pub fn receive_request_body(group: &str, topic: &str, invisible_ms: u64) -> Vec<u8> {
    let queue = MessageQueue {
        topic: resource(topic),
        ..MessageQueue::default()
    };
    let request = ReceiveMessageRequest {
        group: resource(group),
        message_queue: Some(queue),
        batch_size: 1,
        invisible_duration: Some(ProtoDuration::from_ms(invisible_ms)),
        long_polling_timeout: Some(ProtoDuration::from_ms(1)),
        ..ReceiveMessageRequest::default()
    };
    request.encode_to_vec()
}

#[test]
fn invalid_calls_get_grpc_or_rocketmq_status_codes() {
    let root = tempfile::tempdir().unwrap();
    let queue = start_queue(root.path());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let mut client = connect_grpc(&queue.grpc).await;
        check_malformed_calls(&mut client).await;

        // A valid send, which creates the topic.
        let good = send_request_body("orders", "id", b"order 17".to_vec());
        assert_eq!(
            call_for_status(&mut client, "SendMessage", grpc_frame(&good)).await,
            (0, 20_000)
        );

        check_invalid_sends_and_receives(&mut client).await;
        check_invalid_handles(&mut client).await;

        // The queue contains only the message that was sent earlier.
        for code in [Code::Ok, Code::MessageNotFound] {
            let request = receive_request_body("billing", "orders", 30_000);
            assert_rocketmq_status(&mut client, "ReceiveMessage", &request, code).await;
        }
    });
}

/// Checks that a call succeeds at the gRPC level, and has the RocketMQ status `code`.
async fn assert_rocketmq_status(client: &mut Client, method: &str, request: &[u8], code: Code) {
    let outcome = call_for_status(client, method, grpc_frame(request)).await;
    assert_eq!(outcome, (0, code.into()), "{method}, wanted {code:?}");
}

/// Unknown methods and malformed frames get a gRPC status: 3 (invalid argument), 8 (resource
/// exhausted) or 12 (unimplemented).
async fn check_malformed_calls(client: &mut Client) {
    for (method, body, status) in [
        ("/other.Service/Do", grpc_frame(b""), 12),
        ("NoSuchMethod", grpc_frame(b""), 12),
        ("SendMessage", Vec::new(), 3),
        ("SendMessage", vec![0, 0, 0], 3),
        ("SendMessage", vec![0, 0, 0, 0, 9, 1], 3),
        ("SendMessage", vec![0, 255, 255, 255, 255, 1], 8),
        ("SendMessage", vec![1, 0, 0, 0, 1, 0], 12),
        ("SendMessage", grpc_frame(&[0xff; 40]), 3),
        ("ReceiveMessage", grpc_frame(&[0x0a, 0x7f]), 3),
        ("Telemetry", grpc_frame(&[0x0a, 0x7f]), 3),
    ] {
        let outcome = call_for_status(client, method, body.clone()).await;
        assert_eq!(outcome, (status, 0), "{method} {body:?}");
    }
}

async fn check_invalid_sends_and_receives(client: &mut Client) {
    let empty_batch = SendMessageRequest::default().encode_to_vec();

    for (method, request, code) in [
        ("SendMessage", empty_batch, Code::BadRequest),
        (
            "SendMessage",
            send_request_body("", "id", Vec::new()),
            Code::IllegalTopic,
        ),
        (
            "SendMessage",
            send_request_body("a b", "id", Vec::new()),
            Code::IllegalTopic,
        ),
        (
            "SendMessage",
            send_request_body("orders", "", Vec::new()),
            Code::IllegalMessageId,
        ),
        (
            "SendMessage",
            send_request_body("orders", "large", vec![0; 5 << 20]),
            Code::MessageBodyTooLarge,
        ),
        (
            "ReceiveMessage",
            receive_request_body("a b", "orders", 30_000),
            Code::IllegalConsumerGroup,
        ),
        (
            "ReceiveMessage",
            receive_request_body("billing", "orders", 1),
            Code::IllegalInvisibleTime,
        ),
        (
            "ReceiveMessage",
            receive_request_body("billing", "unheard-of", 30_000),
            Code::TopicNotFound,
        ),
    ] {
        assert_rocketmq_status(client, method, &request, code).await;
    }
}

/// Sends forged receipt handles and transaction IDs, and calls an unsupported method.
async fn check_invalid_handles(client: &mut Client) {
    let forged = AckMessageRequest {
        group: resource("billing"),
        topic: resource("orders"),
        entries: vec![AckMessageEntry {
            message_id: "id".into(),
            receipt_handle: "forged".into(),
        }],
    };
    let hide = ChangeInvisibleDurationRequest {
        group: resource("billing"),
        topic: resource("orders"),
        receipt_handle: "forged".into(),
        ..ChangeInvisibleDurationRequest::default()
    };
    let end = |id: &str| EndTransactionRequest {
        topic: resource("orders"),
        transaction_id: id.into(),
        resolution: 1,
        ..EndTransactionRequest::default()
    };
    let recall = RecallMessageRequest {
        topic: resource("orders"),
        recall_handle: "forged".into(),
    };

    for (method, request, code) in [
        (
            "AckMessage",
            forged.encode_to_vec(),
            Code::InvalidReceiptHandle,
        ),
        (
            "ChangeInvisibleDuration",
            hide.encode_to_vec(),
            Code::InvalidReceiptHandle,
        ),
        (
            "EndTransaction",
            end("").encode_to_vec(),
            Code::InvalidTransactionId,
        ),
        (
            "EndTransaction",
            end("123456").encode_to_vec(),
            Code::InvalidTransactionId,
        ),
        ("RecallMessage", recall.encode_to_vec(), Code::NotFound),
        ("SyncLiteSubscription", Vec::new(), Code::Unsupported),
    ] {
        assert_rocketmq_status(client, method, &request, code).await;
    }
}

#[test]
fn invalid_filters_are_rejected() {
    let root = tempfile::tempdir().unwrap();
    let queue = start_queue(root.path());
    queue.mq_cli(&["send", "orders", "order 17"]);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let mut client = connect_grpc(&queue.grpc).await;
        let rejected = i32::from(Code::IllegalFilterExpression);
        let plain = receive_request_body("billing", "orders", 10_000);

        // Try an incomplete SQL expression and an unknown filter type, both in a receive request
        // and in the client's settings.
        for kind in [FilterType::Sql.into(), 99] {
            let filter = Some(FilterExpression {
                r#type: kind,
                expression: "a >".to_owned(),
            });
            let mut request = ReceiveMessageRequest::decode(&*plain).unwrap();
            request.filter_expression = filter.clone();
            let (_, first) = call_for_first_message(
                &mut client,
                "ReceiveMessage",
                grpc_frame(&request.encode_to_vec()),
            )
            .await;
            let response = StatusResponse::decode(first.unwrap()).unwrap();
            assert_eq!(response.status.unwrap().code, rejected);

            let subscription = Subscription {
                group: resource("billing"),
                subscriptions: vec![SubscriptionEntry {
                    topic: resource("orders"),
                    expression: filter,
                }],
                ..Subscription::default()
            };
            let settings = Settings {
                pub_sub: Some(PubSub::Subscription(subscription)),
                ..Settings::default()
            };
            let command = TelemetryCommand {
                status: None,
                command: Some(Telemetry::Settings(settings)),
            };
            let response = call_for_status(
                &mut client,
                "Telemetry",
                grpc_frame(&command.encode_to_vec()),
            )
            .await;
            assert_eq!(response.1, rejected);
        }

        let received = call_for_status(&mut client, "ReceiveMessage", grpc_frame(&plain)).await;
        assert_eq!(
            received.1,
            i32::from(Code::Ok),
            "the message is still there"
        );
    });
}

/// A client's termination notice renews its messages for zero time. This immediately reveals the
/// messages that a heartbeat would keep invisible.
#[test]
fn connection_renews_only_the_messages_delivered_over_it() {
    let root = tempfile::tempdir().unwrap();
    let queue = start_queue(root.path());

    let mut push =
        ReceiveMessageRequest::decode(&*receive_request_body("billing", "orders", 0)).unwrap();
    push.auto_renew = true;
    push.long_polling_timeout = Some(ProtoDuration::from_ms(500));
    let push = grpc_frame(&push.encode_to_vec());
    let group = resource("billing");
    let termination = grpc_frame(&NotifyClientTerminationRequest { group }.encode_to_vec());
    let ok = (0, Code::Ok.into());
    let not_found = (0, Code::MessageNotFound.into());

    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let mut first = connect_grpc(&queue.grpc).await;
        let mut second = connect_grpc(&queue.grpc).await;
        let order = grpc_frame(&send_request_body("orders", "1", b"order".to_vec()));
        assert_eq!(call_for_status(&mut first, "SendMessage", order).await, ok);
        assert_eq!(
            call_for_status(&mut first, "ReceiveMessage", push.clone()).await,
            ok
        );
        for (client, expected) in [(&mut second, not_found), (&mut first, ok)] {
            call_for_status(client, "NotifyClientTermination", termination.clone()).await;
            assert_eq!(
                call_for_status(client, "ReceiveMessage", push.clone()).await,
                expected
            );
        }
    });
}

#[test]
fn a_signature_with_an_old_date_is_rejected_and_counted() {
    use std::os::unix::fs::PermissionsExt as _;

    use ring::hmac;

    let root = tempfile::tempdir().unwrap();
    let users = root.path().join("users");
    std::fs::write(&users, "ann secret admin\n").unwrap();
    std::fs::set_permissions(&users, std::fs::Permissions::from_mode(0o600)).unwrap();
    let settings = format!("users_file = {users:?}\nclient_time_zone = 'Asia/Shanghai'");
    let queue = start_queue_with(root.path(), &settings);

    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, b"secret");
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let mut client = connect_grpc(&queue.grpc).await;
        // A client in `client_time_zone` may send its local time, which is 8 hours ahead. A date
        // that is an hour old has expired.
        for (hours, code) in [(0, Code::Ok), (8, Code::Ok), (-1, Code::Unauthorized)] {
            let time = jiff::Timestamp::now() + jiff::SignedDuration::from_hours(hours);
            let date = time.strftime("%Y%m%dT%H%M%SZ").to_string();
            let tag = hmac::sign(&key, date.as_bytes());
            let hex: String = tag
                .as_ref()
                .iter()
                .map(|byte| format!("{byte:02X}"))
                .collect();

            let request = Request::post(format!("http://diwan/{SERVICE}/NotifyClientTermination"))
                .header("content-type", "application/grpc")
                .header("x-mq-client-id", "shop")
                .header("x-mq-date-time", &date)
                .header(
                    "authorization",
                    format!("MQv2-HMAC-SHA1 Credential=ann, Signature={hex}"),
                )
                .body(Full::new(grpc_frame(b"").into()));

            let response = client.send_request(request.unwrap()).await.unwrap();
            let body = response.into_body().collect().await.unwrap().to_bytes();
            // Skip the five bytes of the gRPC frame header.
            let status = StatusResponse::decode(&body[5..]).unwrap().status.unwrap();
            assert_eq!(status.code, code as i32, "{date}: {status:?}");
        }
    });

    let (_, metrics) = queue.node.http("GET /metrics", "");
    assert!(metrics.contains("diwan_mq_expired_signatures_total 1\n"));
}

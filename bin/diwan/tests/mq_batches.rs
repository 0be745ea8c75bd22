//! A client's batch is stored whole and in order, or not at all.

use diwan_service_mq::state::{Position, PositionTarget};
use diwan_wire_rocketmq::codes::{request as code, response};
use diwan_wire_rocketmq::proto::{self, Code, SendMessageRequest, SendMessageResponse};
use diwan_wire_rocketmq::{Message, OffsetId};

use crate::mq::{SEND_FIELDS, pull_fields};
use crate::mq_groups::start_with_orders_topic;
use crate::mq_grpc::{call_unary, test_message};
use crate::support::remoting::Client;

/// Encodes `count` messages without properties. Each body is its number, padded to `body_bytes`.
fn encode_batch(count: usize, body_bytes: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    for number in 0..count {
        bytes.extend([0; 16]);
        bytes.extend((body_bytes as u32).to_be_bytes());
        bytes.extend(numbered_body(number, body_bytes));
        bytes.extend([0; 2]);
    }
    bytes
}

fn numbered_body(number: usize, bytes: usize) -> Vec<u8> {
    let mut body = number.to_string().into_bytes();
    body.resize(bytes, b' ');
    body
}

fn max_offset(client: &mut Client, queue: &str) -> usize {
    let fields = [("topic", "orders"), ("queueId", queue)];
    let (response, _) = client.call(code::GET_MAX_OFFSET, &fields, b"");
    response.fields.get("offset").unwrap().parse().unwrap()
}

fn entry_index(offset_id: &str) -> u64 {
    let offset = offset_id.parse::<OffsetId>().unwrap().offset;
    match Position(offset.cast_unsigned()).target() {
        PositionTarget::Entry { index, .. } => index,
        PositionTarget::Copy(_) => panic!("{offset_id} is not the ID of a new message"),
    }
}

fn send_over_grpc(address: &str, messages: Vec<proto::Message>) -> SendMessageResponse {
    call_unary(address, "SendMessage", &SendMessageRequest { messages })
}

#[test]
fn a_remoting_batch_is_one_log_entry() {
    let (_root, _queue, mut client) = start_with_orders_topic();

    // The last batch nearly fills an entry.
    for (count, body_bytes) in [(2_500, 10), (40, 100_000), (58_000, 18)] {
        let start = max_offset(&mut client, "0");
        let (sent, _) = client.call(
            code::SEND_BATCH_MESSAGE,
            &SEND_FIELDS,
            &encode_batch(count, body_bytes),
        );
        assert_eq!(sent.code, response::SUCCESS, "{:?}", sent.remark);

        let ids: Vec<&str> = sent.fields.get("msgId").unwrap().split(',').collect();
        assert_eq!(ids.len(), count);
        assert_eq!(entry_index(ids[0]), entry_index(ids[count - 1]));

        let last_offset = (start + count - 1).to_string();
        let (_, pulled) = client.call(code::PULL_MESSAGE, &pull_fields(&last_offset, "0"), b"");
        assert_eq!(
            Message::read(&pulled).unwrap().0.body,
            numbered_body(count - 1, body_bytes)
        );
    }
}

#[test]
fn a_remoting_batch_that_exceeds_an_entry_is_rejected_whole() {
    let (_root, _queue, mut client) = start_with_orders_topic();

    let (rejected, _) = client.call(
        code::SEND_BATCH_MESSAGE,
        &SEND_FIELDS,
        &encode_batch(70_000, 5),
    );
    assert_eq!(rejected.code, response::MESSAGE_ILLEGAL);
    assert!(rejected.remark.unwrap().contains("send smaller batches"));
    assert_eq!(max_offset(&mut client, "0"), 0);
}

#[test]
fn a_grpc_batch_has_consecutive_offsets_in_one_queue_and_keeps_repeated_ids() {
    let (_root, queue, _) = start_with_orders_topic();
    let ids = (0..1_500).map(|number| (number / 2).to_string());
    let messages = ids.map(|id| test_message("orders", &id, b"order".to_vec()));

    let response = send_over_grpc(&queue.grpc, messages.collect());
    assert_eq!(response.status.unwrap().code(), Code::Ok);
    assert!(
        response
            .entries
            .iter()
            .map(|entry| entry.offset)
            .eq(0..1_500)
    );
}

#[test]
fn a_grpc_batch_with_one_invalid_message_is_rejected_whole() {
    let (_root, queue, mut client) = start_with_orders_topic();

    for (topic, id, body_bytes, expected) in [
        ("orders", "", 1, Code::IllegalMessageId),
        ("invoices", "2", 1, Code::MessageCorrupted),
        ("orders", "2", 4 << 20, Code::MessageBodyTooLarge),
    ] {
        let valid = test_message("orders", "1", vec![0; 4 << 20]);
        let invalid = test_message(topic, id, vec![0; body_bytes]);

        let response = send_over_grpc(&queue.grpc, vec![valid, invalid]);
        assert_eq!(response.status.unwrap().code(), expected);
        let codes = response
            .entries
            .into_iter()
            .map(|entry| entry.status.unwrap().code());
        assert_eq!(codes.collect::<Vec<_>>(), [expected; 2]);
    }
    assert_eq!(
        ["0", "1"].map(|entry| max_offset(&mut client, entry)),
        [0, 0]
    );
}

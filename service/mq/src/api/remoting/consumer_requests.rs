//! Admin requests that the broker forwards to consumers.
//!
//! Source:
//! apache/rocketmq:broker/src/main/java/org/apache/rocketmq/broker/client/net/Broker2Client.java

use std::time::Duration;

use bytes::Bytes;
use diwan_wire_rocketmq::codes::{request as code, response};
use diwan_wire_rocketmq::{Command as Frame, OffsetId, json};
use serde_json::Value;

use super::request::{HandlerResult, Reply, Request, invalid_parameter};
use crate::api::MessageLog;
use crate::api::clients::GroupMember;
use crate::state::Position;

/// Timeout for a consumer's response to a forwarded request.
const CONSUMER_TIMEOUT: Duration = Duration::from_secs(10);

/// Sends a request to a consumer. Returns `None` if it does not respond in time.
async fn request_from_consumer(
    member: &GroupMember,
    command: Frame,
    body: Bytes,
) -> Option<(Frame, Bytes)> {
    let pending = member.link.request(command, body);
    tokio::time::timeout(CONSUMER_TIMEOUT, pending).await.ok()?
}

/// Forwards an admin request to a consumer: either a query for its running state, or an order to
/// consume a message directly.
pub(super) async fn forward_to_consumer(messages: &MessageLog, request: &Request) -> HandlerResult {
    let group = request.text_field("consumerGroup")?;
    let client = request.text_field("clientId")?;
    let member = messages.clients().consumers(group).remove(client);
    let offline_error = || {
        let reason = format!("The Consumer <{group}> <{client}> not online");
        Reply::new(response::CONSUMER_NOT_ONLINE, reason)
    };
    let member = member.ok_or_else(offline_error)?;

    let mut body = Vec::new();
    if request.command.code == code::CONSUME_MESSAGE_DIRECTLY {
        let id: OffsetId = request.parse_field("msgId")?;
        let position = Position(u64::try_from(id.offset).unwrap_or(0));
        let message = messages.read_committed(position).await?;
        let message =
            message.ok_or_else(|| invalid_parameter(format!("message {id} does not exist")))?;
        messages.write_remoting(&message, &mut body);
    }

    let mut command = Frame::request(request.command.code, 0);
    command.fields = request.command.fields.clone();
    if command.fields.get("brokerName").is_none() {
        command
            .fields
            .add("brokerName", &messages.settings().broker_name);
    }
    let result = request_from_consumer(&member, command, body.into()).await;
    let (consumer_response, body) = result.ok_or_else(offline_error)?;

    Ok(Reply {
        code: consumer_response.code,
        remark: consumer_response.remark,
        fields: consumer_response.fields,
        body: body.to_vec(),
    })
}

/// Queries each consumer of a group for its offsets in a topic.
pub(super) async fn query_consumer_offsets(
    messages: &MessageLog,
    request: &Request,
) -> HandlerResult {
    let group = request.text_field("group")?;
    let topic = request.text_field("topic")?;
    let client_filter = request.command.fields.get("clientAddr").unwrap_or_default();
    let mut members = messages.clients().consumers(group);
    if members.is_empty() {
        let reason = format!("No Any Consumer online in the consumer group: [{group}]");
        return Err(Reply::new(response::SYSTEM_ERROR, reason));
    }

    members.retain(|client, _| client_filter.is_empty() || client_filter == client);
    let mut table = Vec::new();
    for (client, member) in members {
        let mut command = Frame::request(code::GET_CONSUMER_STATUS_FROM_CLIENT, 0);
        command.fields.add("topic", topic);
        command.fields.add("group", group);
        let Some((_, body)) = request_from_consumer(&member, command, Bytes::new()).await else {
            continue;
        };

        // The table's keys are JSON objects that describe queues, both in the consumer's response
        // and in the broker's.
        let body = json::parse(&body).unwrap_or_default();
        let offsets = body["messageQueueTable"]
            .as_object()
            .into_iter()
            .flatten()
            .map(|(queue, offset)| format!("{queue}:{offset}"))
            .collect::<Vec<_>>()
            .join(",");
        table.push(format!("{}:{{{offsets}}}", Value::from(client)));
    }

    let body = format!("{{\"consumerTable\":{{{}}}}}", table.join(","));
    Ok(Reply::ok().with_body(body))
}

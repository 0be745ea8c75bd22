//! Admin requests that the broker forwards to consumers.
//!
//! Source:
//! apache/rocketmq:broker/src/main/java/org/apache/rocketmq/broker/client/net/Broker2Client.java

use std::time::Duration;

use bytes::Bytes;
use diwan_rocketmq::codes::{request as code, response};
use diwan_rocketmq::{Command as Frame, OffsetId, json};
use serde_json::{Value, json};

use super::request::{Outcome, Reply, Request, invalid};
use crate::api::Messages;
use crate::api::clients::Member;
use crate::state::{Name, Position};

/// Timeout for a consumer's response to a forwarded request.
const CONSUMER_TIMEOUT: Duration = Duration::from_secs(10);

/// Sends a request to a consumer. Returns `None` if it does not respond in time.
async fn ask(member: &Member, command: Frame, body: Bytes) -> Option<(Frame, Bytes)> {
    let asked = member.link.ask(command, body);
    tokio::time::timeout(CONSUMER_TIMEOUT, asked).await.ok()?
}

/// Forwards an admin request to a consumer: either a query for its running state, or an order to
/// consume a message directly.
pub(super) async fn forward(messages: &Messages, request: &Request) -> Outcome {
    let (group, client) = (request.text("consumerGroup")?, request.text("clientId")?);
    let member = messages.clients().consumers(group).remove(client);
    let offline = || {
        let why = format!("The Consumer <{group}> <{client}> not online");
        Reply::new(response::CONSUMER_NOT_ONLINE, why)
    };
    let member = member.ok_or_else(offline)?;
    let mut body = Vec::new();
    if request.command.code == code::CONSUME_MESSAGE_DIRECTLY {
        let id: OffsetId = request.number("msgId")?;
        let place = Position(u64::try_from(id.offset).unwrap_or(0));
        let message = messages.at(place, false).await?;
        let message = message.ok_or_else(|| invalid(format!("message {id} does not exist")))?;
        message.write(messages.store_host(), &mut body);
    }
    let mut command = Frame::request(request.command.code, 0);
    command.fields = request.command.fields.clone();
    let answered = ask(&member, command, body.into()).await;
    let (answer, body) = answered.ok_or_else(offline)?;
    Ok(Reply {
        code: answer.code,
        remark: answer.remark,
        fields: answer.fields,
        body: body.to_vec(),
    })
}

/// Queries each consumer of a group for its offsets in a topic.
pub(super) async fn status(messages: &Messages, request: &Request) -> Outcome {
    let (group, topic) = (request.text("group")?, request.text("topic")?);
    let only = request.command.fields.get("clientAddr").unwrap_or_default();
    let mut members = messages.clients().consumers(group);
    if members.is_empty() {
        let why = format!("No Any Consumer online in the consumer group: [{group}]");
        return Err(Reply::new(response::SYSTEM_ERROR, why));
    }
    members.retain(|client, _| only.is_empty() || only == client);
    let mut table = Vec::new();
    for (client, member) in members {
        let mut command = Frame::request(code::GET_CONSUMER_STATUS_FROM_CLIENT, 0);
        command.fields.add("topic", topic);
        command.fields.add("group", group);
        let Some((_, body)) = ask(&member, command, Bytes::new()).await else {
            continue;
        };
        // The table's keys are JSON objects that describe queues, both in the consumer's response
        // and in the broker's.
        let body = json::read(&body).unwrap_or_default();
        let offsets = body["messageQueueTable"].as_object().into_iter().flatten();
        let offsets = offsets.map(|(queue, offset)| format!("{queue}:{offset}"));
        let offsets = offsets.collect::<Vec<_>>().join(",");
        table.push(format!("{}:{{{offsets}}}", Value::from(client)));
    }
    let body = format!("{{\"consumerTable\":{{{}}}}}", table.join(","));
    Ok(Reply::ok().body(body))
}

/// Notifies C++ consumers of an offset reset. Other consumers learn of it from their next pull.
pub(super) fn tell_reset(messages: &Messages, group: &Name, offsets: &[(Name, u32, u64)]) {
    let members = messages.clients().consumers(group);
    let broker = &messages.settings().broker_name;
    for member in members.values().filter(|member| member.language == "CPP") {
        let mut command = Frame::request(code::RESET_CONSUMER_CLIENT_OFFSET, 0).oneway();
        command.fields.add("group", group);
        if let Some((topic, ..)) = offsets.first() {
            command.fields.add("topic", topic);
        }
        let offsets = offsets.iter().map(|(topic, queue, offset)| {
            json!({"topic": topic, "brokerName": broker, "queueId": queue, "offset": offset})
        });
        let body = json!({"offsetTable": offsets.collect::<Vec<_>>()});
        member.link.push(command, body.to_string().into());
    }
}

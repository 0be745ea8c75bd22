//! The gRPC consumer methods. Messages are popped individually, and each is delivered to one member
//! of a consumer group.

use std::time::Duration as StdDuration;

use diwan_auth::Right;
use diwan_rocketmq::check_group;
use diwan_rocketmq::proto::{
    AckMessageRequest, AckMessageResponse, AckMessageResultEntry, ChangeInvisibleDurationRequest,
    ChangeInvisibleDurationResponse, Code, Duration, FilterExpression, FilterType,
    ForwardMessageToDeadLetterQueueRequest, ReceiveMessageRequest, ReceiveMessageResponse,
    Received, Resource, Status, StatusResponse, Timestamp,
};
use prost::Message as _;
use tokio::time::Instant;

use super::body::{INVALID_ARGUMENT, Responder};
use super::clients::Client;
use super::namespace::{self, Names};
use super::{RENEWED_MS, convert, ok, receipt, settings, status};
use crate::api::filter::{Filter, SQL92, TAG};
use crate::api::{Messages, take};
use crate::state::{self, Command, Pop, Receipt};

/// Maximum number of messages returned by one receive call.
const COUNT_MAX: u32 = 256;
/// Allowed range of the invisible duration, in milliseconds.
const HIDDEN_MS: std::ops::RangeInclusive<u64> = 10_000..=43_200_000;

pub(super) async fn receive(
    messages: &Messages,
    client: &Client,
    request: &[u8],
    answer: &Responder,
) {
    let request = match ReceiveMessageRequest::decode(request) {
        Ok(request) => request,
        Err(error) => return answer.fail(INVALID_ARGUMENT, &error.to_string()),
    };
    let send = |content| {
        answer.send(&ReceiveMessageResponse {
            content: Some(content),
        })
    };
    match pop(messages, client, request).await {
        Ok(found) => {
            send(Received::Status(ok()));
            send(Received::DeliveryTimestamp(Timestamp::of_ms(
                messages.now_ms(),
            )));
            for message in found {
                send(Received::Message(message));
            }
        }
        Err(refused) => drop(send(Received::Status(refused))),
    }
}

/// Returns the name of a filter's type in the remoting protocol.
pub(super) fn filter_type(filter: &FilterExpression) -> String {
    match FilterType::try_from(filter.r#type) {
        Ok(FilterType::Unspecified | FilterType::Tag) => TAG.to_owned(),
        Ok(FilterType::Sql) => SQL92.to_owned(),
        Err(_) => filter.r#type.to_string(),
    }
}

/// Parses the filter of a subscription. A missing filter matches all messages.
fn parse_filter(messages: &Messages, filter: Option<&FilterExpression>) -> Result<Filter, Status> {
    let Some(filter) = filter else {
        return Ok(Filter::default());
    };
    let parsed = messages.parse_filter(&filter_type(filter), &filter.expression);
    parsed.map_err(|error| status(Code::IllegalFilterExpression, error))
}

/// Checks that an invisible duration is at least `min_ms` and at most the maximum. The messages
/// start like RocketMQ's, because applications match on them.
fn check_invisible(ms: u64, min_ms: u64) -> Result<(), Status> {
    let why = match *HIDDEN_MS.end() {
        _ if ms < min_ms => format!("too small: {ms} ms is below the minimum of {min_ms} ms"),
        max_ms if ms > max_ms => format!("too large: {ms} ms exceeds the maximum of {max_ms} ms"),
        _ => return Ok(()),
    };
    let why = format!("the invisibleTime is {why}");
    Err(status(Code::IllegalInvisibleTime, why))
}

/// Returns the long-polling time for a client that sends none. Such a client sets the deadline of
/// its call to the polling time plus its request timeout.
///
/// Source:
/// apache/rocketmq:proxy/src/main/java/org/apache/rocketmq/proxy/grpc/v2/consumer/ReceiveMessageActivity.java
fn implied_poll_ms(messages: &Messages, client: &Client) -> u64 {
    let request_timeout_ms = messages.grpc_clients().request_timeout_ms(&client.id);
    match client.call_timeout.zip(request_timeout_ms) {
        Some((timeout, ms)) => (timeout.as_millis() as u64).saturating_sub(ms / 2),
        None => settings::POLL_MS,
    }
}

async fn pop(
    messages: &Messages,
    client: &Client,
    request: ReceiveMessageRequest,
) -> Result<Vec<diwan_rocketmq::proto::Message>, Status> {
    let queue = request.message_queue.unwrap_or_default();
    let topic = namespace::topic(messages, queue.topic.as_ref()).await;
    let filter = parse_filter(messages, request.filter_expression.as_ref())?;
    let hide_ms = match request.invisible_duration {
        _ if request.auto_renew => RENEWED_MS,
        Some(duration) => duration.ms(),
        None => RENEWED_MS,
    };
    check_invisible(hide_ms, *HIDDEN_MS.start())?;
    let group = namespace::group(request.group.as_ref(), &topic);
    if let Err(error) = check_group(&group) {
        return Err(status(Code::IllegalConsumerGroup, error));
    }
    client.may(Right::Group, &group)?;
    client.may(Right::Consume, &topic)?;
    let attempt = request.attempt_id.filter(|attempt| !attempt.is_empty());
    let pop = Pop {
        group,
        topic,
        // Ignore the requested queue, as the RocketMQ proxy does, because some clients always name
        // the first queue. Source:
        // apache/rocketmq:proxy/src/main/java/org/apache/rocketmq/proxy/grpc/v2/consumer/ReceiveMessageActivity.java
        queue: None,
        client: client.number(),
        count: (request.batch_size.max(1) as u32).min(COUNT_MAX),
        tags: filter.sums().to_vec(),
        hide_ms,
        from_first: false,
        renews: request.auto_renew,
        attempt: attempt.map_or(0, |attempt| u64::from(state::checksum(&attempt))),
        is_ordered: false,
        id: 0,
    };
    let poll = request
        .long_polling_timeout
        .map_or_else(|| implied_poll_ms(messages, client), |timeout| timeout.ms());
    let until = Instant::now() + StdDuration::from_millis(poll.min(take::WAIT_MS_MAX));
    let lapse = || client.lease.lapse();
    let found = messages.take(&pop, &filter, until, lapse).await?;
    if found.is_empty() {
        return Err(status(Code::MessageNotFound, "no new message"));
    }
    let namespace = namespace::namespace_of(request.group.as_ref());
    let found = found.iter().map(|(one, delivered)| {
        let mut message = convert::to_proto(messages, delivered, namespace);
        if let Some(system) = &mut message.system_properties {
            let before = if one.is_retry {
                delivered.reconsume_times
            } else {
                0
            };
            system.receipt_handle = Some(receipt::write(&take::receipt(&pop, one)));
            system.delivery_attempt = Some((before + one.attempt) as i32);
            system.invisible_duration = Some(Duration::of_ms(pop.hide_ms));
        }
        message
    });
    Ok(found.collect())
}

/// The group and topic of a request about delivered messages.
struct Scope {
    groups: Names,
    topics: Names,
}

impl Scope {
    /// Checks that the client may consume the topic in the group, under either of their names.
    fn new(
        client: &Client,
        group: Option<&Resource>,
        topic: Option<&Resource>,
    ) -> Result<Self, Status> {
        let groups = Names::of(group);
        let topics = Names::of(topic);

        client.may_any(Right::Group, &groups)?;
        client.may_any(Right::Consume, &topics)?;
        Ok(Self { groups, topics })
    }

    /// Parses a receipt handle and checks that it belongs to the group, and to the topic or the
    /// group's retry topic.
    ///
    /// The handle determines whether the names have the namespace's prefix, because the prefixed
    /// topic may have been created after the message was delivered.
    fn receipt(&self, client: &Client, handle: &str) -> Result<Receipt, Status> {
        let is_retry = |receipt: &Receipt| receipt.topic == state::retry_topic(&receipt.group);
        let own = receipt::read(handle).filter(|receipt| {
            self.groups.contains(&receipt.group)
                && (self.topics.contains(&receipt.topic) || is_retry(receipt))
        });
        let receipt = own.ok_or_else(|| {
            status(
                Code::InvalidReceiptHandle,
                "the receipt handle is invalid or belongs to another consumer group or topic",
            )
        })?;
        client.may(Right::Group, &receipt.group)?;
        if !is_retry(&receipt) {
            client.may(Right::Consume, &receipt.topic)?;
        }
        Ok(receipt)
    }
}

pub(super) async fn ack(
    messages: &Messages,
    client: &Client,
    request: AckMessageRequest,
) -> AckMessageResponse {
    let scope = match Scope::new(client, request.group.as_ref(), request.topic.as_ref()) {
        Ok(scope) => scope,
        Err(refused) => {
            return AckMessageResponse {
                status: Some(refused),
                entries: Vec::new(),
            };
        }
    };
    let receipts = request
        .entries
        .iter()
        .map(|entry| scope.receipt(client, &entry.receipt_handle));
    let receipts: Vec<Result<Receipt, Status>> = receipts.collect();
    let known: Vec<Receipt> = receipts.iter().flatten().cloned().collect();
    let mut outcomes = match messages.change(Command::Ack(known)).await {
        Ok(state::CommandResult::Each(outcomes)) => outcomes.into_iter(),
        Ok(_) => Vec::new().into_iter(),
        Err(error) => {
            return AckMessageResponse {
                status: Some(error.into()),
                entries: Vec::new(),
            };
        }
    };
    let mut outcome = ok();
    let mut entries = Vec::new();
    for (entry, receipt) in request.entries.into_iter().zip(receipts) {
        let done = match receipt {
            Ok(_) => match outcomes.next() {
                Some(Ok(())) => ok(),
                Some(Err(refusal)) => crate::api::ChangeError::from(refusal).into(),
                None => status(
                    Code::InternalServerError,
                    "the broker returned no result for this acknowledgement",
                ),
            },
            Err(refused) => refused,
        };
        if done.code != i32::from(Code::Ok) {
            outcome = done.clone();
        }
        entries.push(AckMessageResultEntry {
            message_id: entry.message_id,
            receipt_handle: entry.receipt_handle,
            status: Some(done),
        });
    }
    AckMessageResponse {
        status: Some(outcome),
        entries,
    }
}

pub(super) async fn hide(
    messages: &Messages,
    client: &Client,
    request: ChangeInvisibleDurationRequest,
) -> ChangeInvisibleDurationResponse {
    let ms = request
        .invisible_duration
        .map_or(0, |duration| duration.ms());
    let hidden = async {
        let scope = Scope::new(client, request.group.as_ref(), request.topic.as_ref())?;
        let receipt = scope.receipt(client, &request.receipt_handle)?;
        check_invisible(ms, 0)?;
        let hide = Command::Hide {
            receipt: receipt.clone(),
            ms,
        };
        match messages.change(hide).await? {
            state::CommandResult::Receipt(number) => Ok(Receipt { number, ..receipt }),
            _ => Err(status(
                Code::InternalServerError,
                "the broker returned no receipt for the new invisible duration",
            )),
        }
    };
    match hidden.await {
        Ok(receipt) => ChangeInvisibleDurationResponse {
            status: Some(ok()),
            receipt_handle: receipt::write(&receipt),
        },
        Err(refused) => ChangeInvisibleDurationResponse {
            status: Some(refused),
            receipt_handle: String::new(),
        },
    }
}

pub(super) async fn bury(
    messages: &Messages,
    client: &Client,
    request: ForwardMessageToDeadLetterQueueRequest,
) -> StatusResponse {
    let buried = async {
        let scope = Scope::new(client, request.group.as_ref(), request.topic.as_ref())?;
        let receipt = scope.receipt(client, &request.receipt_handle)?;
        messages.change(Command::Bury(receipt)).await?;
        Ok::<_, Status>(ok())
    };
    StatusResponse {
        status: Some(buried.await.unwrap_or_else(|refused| refused)),
    }
}

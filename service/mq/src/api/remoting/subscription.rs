//! Determines the filter of a pull. Push consumers send their expression only in heartbeats, and
//! each pull names its type and version.
//!
//! Source:
//! apache/rocketmq:broker/src/main/java/org/apache/rocketmq/broker/processor/PullMessageProcessor.java

use std::time::Duration;

use diwan_wire_rocketmq::codes::response;
use tokio::time::{Instant, sleep};

use super::request::{Reply, Request};
use super::session::ClientConnection;
use crate::api::POLL_INTERVAL;
use crate::api::filter::{MessageFilter, SQL92, TAG};

/// Time for which a pull waits for the heartbeat that has its SQL92 expression. A client sends that
/// heartbeat right after it changes a subscription, but it pauses for 3 s after a failed pull.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the filter in the request, or else the one from the consumer's heartbeat.
///
/// An outdated filter is never used, because the consumer would commit past messages that its
/// current filter matches.
pub(super) async fn resolve_pull_filter(
    peer: &ClientConnection,
    request: &Request,
    group: &str,
    topic: &str,
) -> Result<MessageFilter, Reply> {
    let messages = &peer.messages;
    let registered = || messages.clients().subscription(group, peer.link.id, topic);
    let kind = request.optional_field("expressionType");
    if let Some(expression) = request.optional_field("subscription") {
        // The heartbeat also determines the type of an expression that is sent without one.
        let registered = registered();
        let kind = kind.or(registered.as_ref().map(|subscription| &*subscription.kind));
        return Ok(messages.parse_filter(kind.unwrap_or(TAG), expression)?);
    }

    // The parser reports the error for an unknown type.
    if let Some(unknown_kind) = kind.filter(|kind| ![TAG, SQL92].contains(kind)) {
        return Ok(messages.parse_filter(unknown_kind, "")?);
    }

    let request_version = request.optional_field("subVersion");
    let request_version: i64 = request_version
        .and_then(|text| text.parse().ok())
        .unwrap_or(0);
    let deadline = Instant::now() + HEARTBEAT_TIMEOUT;

    // A pull can overtake the heartbeat that carries its filter, so wait for that.
    loop {
        let registered = registered();
        let registered_kind = registered.as_ref().map(|subscription| &*subscription.kind);
        let is_sql = kind.or(registered_kind) == Some(SQL92);
        let code = match &registered {
            None => response::SUBSCRIPTION_NOT_EXIST,
            Some(subscription)
                if subscription
                    .version
                    .is_some_and(|version| version < request_version)
                    || is_sql && subscription.kind != SQL92 =>
            {
                response::SUBSCRIPTION_NOT_LATEST
            }
            Some(subscription) => {
                let filter = subscription.filter.clone();
                return Ok(filter.inspect_err(|_| messages.count_invalid_filter())?);
            }
        };

        if !is_sql {
            // Clients compare tags themselves, so it is safe to deliver all messages.
            return Ok(MessageFilter::default());
        }

        if Instant::now() >= deadline {
            let reason = format!(
                "the current SQL92 filter of group {group} for topic {topic} has not arrived in a \
                 heartbeat yet; retry later"
            );
            return Err(Reply::new(code, reason));
        }

        sleep(POLL_INTERVAL).await;
    }
}

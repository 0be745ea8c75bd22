//! The settings that the server sends to gRPC clients.

use diwan_wire_rocketmq::proto::{
    Backoff, CustomizedBackoff, Duration, ExponentialBackoff, Metric, PubSub, RetryPolicy, Settings,
};

use crate::api::MessageLog;
use crate::api::message::BODY_BYTES_MAX;
use crate::state::GroupConfig;

/// Number of messages that a push consumer requests per call.
const RECEIVE_BATCH_SIZE: i32 = 32;
/// Long-polling timeout for receive calls, in milliseconds. It is short because a push consumer
/// waits for its pending calls when it closes.
pub(super) const POLL_MS: u64 = 5_000;

/// Returns a consumer group's retry policy: the maximum number of attempts and the backoff before
/// each retry.
fn retry_policy(messages: &MessageLog, group: &GroupConfig) -> RetryPolicy {
    let delays = messages.settings().delay_levels.backoffs_ms(group);
    let next = delays.iter().copied().map(Duration::from_ms).collect();
    RetryPolicy {
        max_attempts: group.retries_max.saturating_add(1) as i32,
        strategy: Some(Backoff::CustomizedBackoff(CustomizedBackoff { next })),
    }
}

/// Completes the settings that a client has sent with the values that the server determines. A
/// consumer receives the settings of `group`.
pub(super) fn complete_settings(
    messages: &MessageLog,
    mut settings: Settings,
    group: &str,
) -> Settings {
    // This policy is for a producer's failed sends. A consumer gets its group's policy below.
    settings.backoff_policy = Some(RetryPolicy {
        max_attempts: 3,
        strategy: Some(Backoff::ExponentialBackoff(ExponentialBackoff {
            initial: Some(Duration::from_ms(10)),
            max: Some(Duration::from_ms(1_000)),
            multiplier: 2.0,
        })),
    });
    settings.metric = Some(Metric {
        on: false,
        endpoints: None,
    });

    match &mut settings.pub_sub {
        Some(PubSub::Publishing(publishing)) => {
            publishing.max_body_size = BODY_BYTES_MAX as i32;
            publishing.validate_message_type = true;
        }
        Some(PubSub::Subscription(subscription)) => {
            let config = messages
                .group_definition(group)
                .unwrap_or_else(|| GroupConfig::new(group));

            subscription.fifo = Some(config.is_ordered);
            subscription.receive_batch_size = Some(RECEIVE_BATCH_SIZE);
            subscription.long_polling_timeout = Some(Duration::from_ms(POLL_MS));
            settings.backoff_policy = Some(retry_policy(messages, &config));
        }
        None => {}
    }

    settings
}

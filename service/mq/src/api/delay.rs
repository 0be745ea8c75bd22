//! Delayed delivery: delay levels, timer properties and recall handles.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use diwan_rocketmq::{Properties, key};

use crate::state::{DeliveryTime, GroupConfig};

/// Delay of each RocketMQ delay level in milliseconds, starting with level 1.
///
/// Source:
/// apache/rocketmq:store/src/main/java/org/apache/rocketmq/store/config/MessageStoreConfig.java
/// (`messageDelayLevel`)
pub(super) const LEVELS_MS: [u64; 18] = [
    1_000, 5_000, 10_000, 30_000, 60_000, 120_000, 180_000, 240_000, 300_000, 360_000, 420_000,
    480_000, 540_000, 600_000, 1_200_000, 1_800_000, 3_600_000, 7_200_000,
];

/// Returns the delay of a level in milliseconds. Level 0 has no delay, and levels above the highest
/// use the highest.
pub(super) fn of_level(level: u32) -> u64 {
    let place = (level as usize).min(LEVELS_MS.len());
    place.checked_sub(1).map_or(0, |place| LEVELS_MS[place])
}

impl GroupConfig {
    /// Returns the backoff in milliseconds for a message that has been retried `times` times. Uses
    /// the group's retry policy, or RocketMQ's default delay levels if it has none.
    pub(super) fn retry_after_ms(&self, times: u32) -> u64 {
        let place = (times as usize).min(self.retry_ms.len().saturating_sub(1));
        let own = self.retry_ms.get(place).copied();
        own.unwrap_or_else(|| of_level(times.saturating_add(3)))
    }
}

/// Returns the delivery time that a message's properties specify.
pub(super) fn due(properties: &Properties) -> DeliveryTime {
    let number = |name| {
        properties
            .get(name)
            .and_then(|value| value.parse::<u64>().ok())
    };
    if let Some(level) = number(key::DELAY_LEVEL).filter(|level| *level > 0) {
        return DeliveryTime::After(of_level(u32::try_from(level).unwrap_or(u32::MAX)));
    }
    let at = number(key::TIMER_DELIVER_MS).map(DeliveryTime::At);
    let after_ms = || number(key::TIMER_DELAY_MS).map(DeliveryTime::After);
    let after_sec = || {
        let sec = number(key::TIMER_DELAY_SEC)?;
        Some(DeliveryTime::After(sec.saturating_mul(1_000)))
    };
    at.or_else(after_ms).or_else(after_sec).unwrap_or_default()
}

/// Builds the handle with which a producer can recall a delayed message before it is delivered.
///
/// Source:
/// apache/rocketmq:common/src/main/java/org/apache/rocketmq/common/producer/RecallMessageHandle.java
pub(super) fn recall_handle(topic: &str, broker: &str, due_ms: u64, id: &str) -> String {
    URL_SAFE.encode(format!("v1 {topic} {broker} {due_ms} {id}"))
}

/// Parses a recall handle into the topic, the delivery time and the message's unique ID. Returns
/// `None` if the handle is invalid.
pub(super) fn read_recall_handle(handle: &str) -> Option<(String, u64, String)> {
    let text = String::from_utf8(URL_SAFE.decode(handle).ok()?).ok()?;
    match text.split(' ').collect::<Vec<_>>()[..] {
        ["v1", topic, _, due_ms, id] => {
            Some((topic.to_owned(), due_ms.parse().ok()?, id.to_owned()))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_come_before_timers() {
        for (text, due) in [
            ("", DeliveryTime::Now),
            (
                "DELAY\u{1}2\u{2}TIMER_DELAY_MS\u{1}9\u{2}",
                DeliveryTime::After(5_000),
            ),
            ("DELAY\u{1}99\u{2}", DeliveryTime::After(7_200_000)),
            ("DELAY\u{1}0\u{2}", DeliveryTime::Now),
            ("TIMER_DELAY_SEC\u{1}2\u{2}", DeliveryTime::After(2_000)),
            ("TIMER_DELIVER_MS\u{1}5\u{2}", DeliveryTime::At(5)),
            ("TIMER_DELAY_MS\u{1}x\u{2}", DeliveryTime::Now),
        ] {
            assert_eq!(super::due(&Properties::read(text)), due, "{text:?}");
        }
    }

    #[test]
    fn each_repetition_waits_longer_or_as_the_group_says() {
        let usual = GroupConfig::new("g");
        let own = GroupConfig {
            retry_ms: vec![7, 9],
            ..usual.clone()
        };
        for (times, as_usual, as_it_says) in [(0, 10_000, 7), (1, 30_000, 9), (99, 7_200_000, 9)] {
            assert_eq!(usual.retry_after_ms(times), as_usual);
            assert_eq!(own.retry_after_ms(times), as_it_says);
        }
    }

    #[test]
    fn handles_for_a_recall() {
        let handle = recall_handle("t", "b", 7, "id");
        assert_eq!(handle, "djEgdCBiIDcgaWQ=");
        assert_eq!(
            read_recall_handle(&handle),
            Some(("t".into(), 7, "id".into()))
        );
        for none in ["", "x", "djEgdCBi", "!"] {
            assert_eq!(read_recall_handle(none), None);
        }
    }
}

//! Encoding of the receipt handles that gRPC consumers use to acknowledge messages.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::state::Receipt;

pub(in crate::api) fn encode_handle(receipt: &Receipt) -> String {
    let Receipt {
        group,
        topic,
        queue,
        offset,
        number,
        until_ms: _,
    } = receipt;
    URL_SAFE_NO_PAD.encode(format!("1 {group} {topic} {queue} {offset} {number}"))
}

/// Parses a receipt handle. Returns `None` if it is malformed. The state machine checks whether the
/// receipt is still valid.
pub(in crate::api) fn parse_handle(handle: &str) -> Option<Receipt> {
    let text = String::from_utf8(URL_SAFE_NO_PAD.decode(handle).ok()?).ok()?;
    match text.split(' ').collect::<Vec<_>>()[..] {
        ["1", group, topic, queue, offset, number] => Some(Receipt {
            group: group.into(),
            topic: topic.into(),
            queue: queue.parse().ok()?,
            offset: offset.parse().ok()?,
            number: number.parse().ok()?,
            until_ms: None,
        }),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn receipt_handles_round_trip_and_truncated_ones_are_rejected() {
        let receipt = Receipt {
            group: "g".into(),
            topic: "%RETRY%g".into(),
            queue: 3,
            offset: u64::MAX,
            number: 7,
            until_ms: None,
        };

        let handle = encode_handle(&receipt);
        assert_eq!(parse_handle(&handle), Some(receipt));

        for cut in 0..handle.len() - 1 {
            assert_eq!(parse_handle(&handle[..cut]), None, "{cut}");
        }
        assert_eq!(parse_handle("ä"), None);
    }
}

//! Looking up messages by offset ID, key or unique ID.

use std::io;
use std::ops::RangeInclusive;

use diwan_auth::Right;
use diwan_rocketmq::codes::response;
use diwan_rocketmq::key;

use super::request::{Outcome, Reply, Request, invalid};
use super::rights;
use crate::api::produce::keys;
use crate::api::{Delivered, Messages};
use crate::segment::{KeySearch, Queued};
use crate::state::{Name, Position, checksum, key_checksum};

/// Maximum number of messages returned by one query.
const COUNT_MAX: usize = 64;
/// Size from which no further message is added to a response, so that it fits into a frame.
const RESPONSE_BYTES: usize = 8 << 20;

pub(super) async fn by_place(messages: &Messages, request: &Request) -> Outcome {
    let offset: i64 = request.number("offset")?;
    let place = u64::try_from(offset).map_err(|_| invalid("the offset must not be negative"))?;
    let Some(message) = messages.at(Position(place), false).await? else {
        let why = format!("can not find message by the offset, {offset}");
        return Err(Reply::new(response::SYSTEM_ERROR, why));
    };
    rights::check_topic(messages, request, Right::Consume, &message.topic)?;

    let mut body = Vec::new();
    message.write(messages.store_host(), &mut body);
    Ok(Reply::ok().body(body))
}

/// Finds messages by one of their keys or by their unique ID.
pub(super) async fn by_key(messages: &Messages, request: &Request) -> Outcome {
    if !messages.is_asked_first() {
        // Clients query every node and would get duplicates, so only one node returns results.
        return Err(Reply::new(
            response::QUERY_NOT_FOUND,
            "another node handles message queries",
        ));
    }

    let mut query = KeyQuery::read(request)?;
    messages.read().await;
    let mut found = query.find(messages).await?;
    if found.is_empty() && query.is_unique_id {
        // Clients derive the period from the ID or from their own clock, so it may be wrong.
        query.period_ms = 0..=u64::MAX;
        found = query.find(messages).await?;
    }
    if found.is_empty() {
        return Err(Reply::new(
            response::QUERY_NOT_FOUND,
            "can not find message, maybe time range not correct",
        ));
    }

    // RocketMQ selects the newest messages, and returns them with the oldest first.
    found.reverse();
    Ok(Reply::ok()
        .field("indexLastUpdateTimestamp", messages.now_ms())
        .field("indexLastUpdatePhyoffset", 0)
        .body(found.concat()))
}

struct KeyQuery<'a> {
    topic: Name,
    key: &'a str,
    is_unique_id: bool,
    period_ms: RangeInclusive<u64>,
    count: usize,
}

impl<'a> KeyQuery<'a> {
    fn read(request: &'a Request) -> Result<Self, Reply> {
        let time_ms = |field, default: i64| {
            let ms = request.number_or(field, default);
            ms.map(|ms| u64::try_from(ms).unwrap_or(0))
        };
        let is_unique_id = request.optional("_UNIQUE_KEY_QUERY") == Some("true")
            || request.optional("indexType") == Some("U");

        Ok(Self {
            topic: request.name("topic")?,
            key: request.text("key")?,
            is_unique_id,
            period_ms: time_ms("beginTimestamp", 0)?..=time_ms("endTimestamp", i64::MAX)?,
            count: request.number_or("maxNum", COUNT_MAX)?.clamp(1, COUNT_MAX),
        })
    }

    /// Returns the newest matching messages in the encoding of the response, the newest first.
    async fn find(&self, messages: &Messages) -> io::Result<Vec<Vec<u8>>> {
        let mut found = Vec::<Vec<u8>>::new();
        let mut before = None;
        loop {
            let candidates = self.candidates(messages, before).await?;
            let Some(last) = candidates.last() else {
                return Ok(found);
            };
            before = Some(last.place);

            for Queued {
                topic,
                queue,
                offset,
                place,
            } in candidates
            {
                let message = messages.message(&topic, queue, offset, place).await?;
                let Some(message) = message.filter(|message| self.matches(message)) else {
                    tokio::task::coop::consume_budget().await;
                    continue;
                };

                let mut encoded = Vec::new();
                message.write(messages.store_host(), &mut encoded);
                found.push(encoded);

                let bytes: usize = found.iter().map(Vec::len).sum();
                if found.len() == self.count || bytes >= RESPONSE_BYTES {
                    return Ok(found);
                }
            }
        }
    }

    async fn candidates(
        &self,
        messages: &Messages,
        before: Option<Position>,
    ) -> io::Result<Vec<Queued>> {
        let topic = self.topic.clone();
        let period_ms = self.period_ms.clone();
        let wanted = if self.is_unique_id {
            checksum(self.key)
        } else {
            key_checksum(&topic, self.key)
        };

        let page = messages.scan_keys(move |reader| {
            let search = KeySearch {
                topic: Some(&topic),
                checksums: &[wanted].into(),
                period_ms,
            };
            reader.search_page(&search, before)
        });
        page.await
    }

    fn matches(&self, message: &Delivered) -> bool {
        let has_key = if self.is_unique_id {
            message.properties.get(key::UNIQUE_ID) == Some(self.key)
        } else {
            keys(&message.properties).any(|key| key == self.key)
        };
        has_key && self.period_ms.contains(&message.client_stored_ms())
    }
}

//! Looking up messages by offset ID, key or unique ID.

use diwan_rocketmq::codes::response;
use diwan_rocketmq::key;

use super::request::{Outcome, Reply, Request, invalid};
use crate::api::produce::keys;
use crate::api::{Delivered, Messages};
use crate::segment::Queued;
use crate::state::{Position, checksum, key_checksum};

/// Maximum number of messages returned by one query.
const COUNT_MAX: usize = 64;
/// Maximum number of candidate messages read for one query.
const LOOK_MAX: usize = 10_000;

pub(super) async fn by_place(messages: &Messages, request: &Request) -> Outcome {
    let offset: i64 = request.number("offset")?;
    let place = u64::try_from(offset).map_err(|_| invalid("the offset must not be negative"))?;
    let Some(message) = messages.at(Position(place), false).await? else {
        let why = format!("can not find message by the offset, {offset}");
        return Err(Reply::new(response::SYSTEM_ERROR, why));
    };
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
    let topic = request.name("topic")?;
    let wanted = request.text("key")?;
    let count: usize = request.number_or("maxNum", COUNT_MAX)?;
    let from_ms: i64 = request.number_or("beginTimestamp", 0)?;
    let to_ms: i64 = request.number_or("endTimestamp", i64::MAX)?;
    let fields = &request.command.fields;
    let by_id =
        fields.get("_UNIQUE_KEY_QUERY") == Some("true") || fields.get("indexType") == Some("U");
    let found = find(messages, &topic, wanted, by_id, count.min(COUNT_MAX)).await?;
    let in_time =
        |message: &&Delivered| (from_ms..=to_ms).contains(&(message.client_stored_ms() as i64));
    let mut body = Vec::new();
    for message in found.iter().filter(|message| by_id || in_time(message)) {
        message.write(messages.store_host(), &mut body);
    }
    if body.is_empty() {
        return Err(Reply::new(
            response::QUERY_NOT_FOUND,
            "can not find message, maybe time range not correct",
        ));
    }
    Ok(Reply::ok()
        .field("indexLastUpdateTimestamp", messages.now_ms())
        .field("indexLastUpdatePhyoffset", 0)
        .body(body))
}

async fn find(
    messages: &Messages,
    topic: &str,
    wanted: &str,
    by_id: bool,
    count: usize,
) -> std::io::Result<Vec<Delivered>> {
    messages.read().await;
    let sum = if by_id {
        checksum(wanted)
    } else {
        key_checksum(topic, wanted)
    };
    let search = messages.search(Some(topic.into()), move |_| [sum].into(), 0, LOOK_MAX);
    let mut found = Vec::new();
    for Queued {
        queue,
        offset,
        place,
        ..
    } in search.await?.into_iter().rev()
    {
        let message = messages
            .message(&topic.into(), queue, offset, place)
            .await?;
        let is_wanted = |message: &Delivered| {
            if by_id {
                message.properties.get(key::UNIQUE_ID) == Some(wanted)
            } else {
                keys(&message.properties).any(|key| key == wanted)
            }
        };
        found.extend(message.filter(is_wanted));
        if found.len() == count {
            break;
        }
    }
    Ok(found)
}

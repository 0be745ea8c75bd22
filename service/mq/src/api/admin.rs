//! Messages for people, through a node's administration.

use std::collections::{BTreeMap, BTreeSet};

use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use bytes::Bytes;
use diwan_rocketmq::{OffsetId, Properties, check_topic, key};
use diwan_service_host::Service as _;
use serde::Deserialize;
use serde_json::{Value, json};

use super::message::{BODY_BYTES_MAX, Outgoing};
use super::{ChangeError, Delivered, Messages, offsets};
use crate::state::{
    Back, Broker, Command, DeliveryTime, Name, Position, Rejection, TopicConfig, checksum,
    dead_topic,
};

/// Messages of one answer.
const COUNT_MAX: usize = 1_000;

impl Messages {
    /// The routes below `/mq/v1/`.
    pub fn operator(self) -> Router {
        Router::new()
            .route("/mq/v1/topics", get(topics))
            .route(
                "/mq/v1/topics/{topic}",
                get(topic).put(put_topic).delete(delete_topic),
            )
            .route("/mq/v1/topics/{topic}/messages", get(tail).post(send))
            .route("/mq/v1/groups", get(groups))
            .route("/mq/v1/groups/{group}", get(group))
            .route("/mq/v1/groups/{group}/reset", post(reset))
            .route("/mq/v1/groups/{group}/dead", get(dead))
            .route("/mq/v1/groups/{group}/dead/{action}", post(act))
            .route("/mq/v1/messages/{id}", get(show))
            .route("/mq/v1/transactions", get(transactions))
            .with_state(self)
    }
}

/// Why a request is refused.
struct Problem(StatusCode, String);

impl From<ChangeError> for Problem {
    fn from(error: ChangeError) -> Self {
        let status = match &error {
            ChangeError::Refused(Rejection::DiskFull) => StatusCode::INSUFFICIENT_STORAGE,
            ChangeError::Refused(_) => StatusCode::CONFLICT,
            ChangeError::Log(_) => StatusCode::SERVICE_UNAVAILABLE,
            ChangeError::Read(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self(status, error.to_string())
    }
}

impl From<std::io::Error> for Problem {
    fn from(error: std::io::Error) -> Self {
        Self(StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        (self.0, Json(json!({ "error": self.1 }))).into_response()
    }
}

type Answer = Result<Json<Value>, Problem>;

fn missing(what: &str, name: &str) -> Problem {
    Problem(StatusCode::NOT_FOUND, format!("there is no {what} {name}"))
}

fn invalid(why: impl ToString) -> Problem {
    Problem(StatusCode::BAD_REQUEST, why.to_string())
}

// Parts of a path are taken by name: the administration has found others before.
#[derive(Deserialize)]
struct Topic {
    topic: String,
}

#[derive(Deserialize)]
struct Group {
    group: String,
}

#[derive(Deserialize)]
struct Action {
    group: String,
    action: String,
}

#[derive(Deserialize)]
struct Id {
    id: String,
}

async fn topics(State(messages): State<Messages>) -> Json<Value> {
    let mut all = BTreeMap::<Name, (TopicConfig, u32, u64)>::new();
    for log in messages.all() {
        let state = log.frozen();
        for (name, topic) in state.topics() {
            let there = topic
                .queues()
                .map(|(_, queue)| queue.next() - queue.first());
            let sums = all.entry(name.clone());
            let sums = sums.or_insert_with(|| (topic.config.clone(), 0, 0));
            sums.1 += topic.config.write_queues;
            sums.2 += there.sum::<u64>();
        }
    }
    let topics = all.iter().map(|(name, (config, queues, there))| {
        json!({"name": name, "queues": queues, "type": config.message_type(), "perm": config.perm, "messages": there})
    });
    Json(json!({ "topics": topics.collect::<Vec<_>>() }))
}

async fn topic(
    State(messages): State<Messages>,
    Path(Topic { topic: name }): Path<Topic>,
) -> Answer {
    let (mut config, mut queues) = (None, Vec::new());
    for log in messages.all() {
        let broker = &log.settings().broker_name;
        let state = log.frozen();
        let Some(topic) = state.topic(&name) else {
            continue;
        };
        let own = topic.queues().map(|(number, queue)| {
            json!({"broker": broker, "queue": number, "first": queue.first(), "next": queue.next()})
        });
        queues.extend(own);
        config.get_or_insert_with(|| topic.config.clone());
    }
    let config = config.ok_or_else(|| missing("topic", &name))?;
    Ok(Json(
        json!({"name": name, "config": config, "queues": queues}),
    ))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NewTopic {
    queues: Option<u32>,
    perm: Option<u32>,
    r#type: Option<String>,
    durability: Option<String>,
}

async fn put_topic(
    State(messages): State<Messages>,
    Path(Topic { topic: name }): Path<Topic>,
    body: Bytes,
) -> Answer {
    check_topic(&name).map_err(invalid)?;
    let new: NewTopic = match body.is_empty() {
        true => NewTopic::default(),
        false => serde_json::from_slice(&body).map_err(invalid)?,
    };
    let known = {
        let state = messages.state().lock();
        state.topic(&name).map(|topic| topic.config.clone())
    };
    let queues = new.queues.unwrap_or(super::route::AUTO_QUEUES);
    let mut config = known.unwrap_or_else(|| TopicConfig::new(&name, queues));
    if let Some(queues) = new.queues {
        // Queues that take no more are still read: they may have messages, or get some that wait.
        (config.read_queues, config.write_queues) = (queues.max(config.read_queues), queues);
    }
    config.perm = new.perm.unwrap_or(config.perm);
    if let Some(kind) = new.r#type {
        if !["NORMAL", "FIFO", "DELAY", "TRANSACTION", "MIXED"].contains(&&*kind) {
            return Err(invalid(format!("no topic is of the type {kind}")));
        }
        config.attributes.insert("message.type".to_owned(), kind);
    }
    if let Some(durability) = new.durability {
        if !["quorum", "async"].contains(&&*durability) {
            return Err(invalid(format!(
                "durability is quorum or async, not {durability}"
            )));
        }
        config
            .attributes
            .insert("durability".to_owned(), durability);
    }
    for log in messages.all() {
        log.change(Command::Topic(config.clone())).await?;
    }
    Ok(Json(json!({})))
}

async fn delete_topic(
    State(messages): State<Messages>,
    Path(Topic { topic }): Path<Topic>,
) -> Answer {
    let mut gone = Err(missing("topic", &topic));
    for log in messages.all() {
        match log.change(Command::DeleteTopic((&*topic).into())).await {
            Ok(_) => gone = Ok(Json(json!({}))),
            // It may be in the others.
            Err(ChangeError::Refused(Rejection::NoTopic(_))) => {}
            Err(error) => return Err(error.into()),
        }
    }
    gone
}

/// A group in all logs.
#[derive(Default)]
struct GroupSums {
    lag: u64,
    unacknowledged: usize,
    dead: usize,
    is_ordered: bool,
    members: BTreeSet<String>,
}

async fn groups(State(messages): State<Messages>) -> Json<Value> {
    let mut all = BTreeMap::<Name, GroupSums>::new();
    for log in messages.all() {
        {
            let state = log.frozen();
            for (name, group) in state.groups() {
                let lag = group.all().filter_map(|(topic, number, progress)| {
                    let next = state.topic(topic)?.queue(number)?.next();
                    Some(next.saturating_sub(progress.offset?))
                });
                let sums = all.entry(name.clone()).or_default();
                sums.lag += lag.sum::<u64>();
                let flying = group.all().map(|(.., progress)| progress.flying());
                sums.unacknowledged += flying.sum::<usize>();
                sums.is_ordered |= group.config.is_ordered;
            }
        }
        for (name, sums) in &mut all {
            sums.dead += count_letters(&log, name);
            sums.members
                .extend(log.clients().consumers(name).into_keys());
        }
    }
    let groups = all.iter().map(|(name, sums)| {
        json!({
            "name": name, "members": sums.members.len(), "lag": sums.lag, "unacknowledged": sums.unacknowledged,
            "ordered": sums.is_ordered, "dead": sums.dead,
        })
    });
    Json(json!({ "groups": groups.collect::<Vec<_>>() }))
}

async fn group(
    State(messages): State<Messages>,
    Path(Group { group: name }): Path<Group>,
) -> Answer {
    let (mut config, mut members, mut queues) = (None, BTreeSet::new(), Vec::new());
    for log in messages.all() {
        members.extend(log.clients().consumers(&name).into_keys());
        let state = log.frozen();
        let (now_ms, broker) = (state.timeout_ms(log.now_ms()), &log.settings().broker_name);
        let Some(group) = state.group(&name) else {
            continue;
        };
        config.get_or_insert_with(|| group.config.clone());
        let own = group.all().map(|(topic, number, progress)| {
            let queue = state.topic(topic).and_then(|topic| topic.queue(number));
            let next = queue.map_or(0, |queue| queue.next());
            let offset = progress.offset.unwrap_or(0);
            json!({
                "topic": topic, "broker": broker, "queue": number, "offset": offset, "next": next, "lag": next.saturating_sub(offset),
                "unacknowledged": progress.flying(), "owner": progress.owner(now_ms),
            })
        });
        queues.extend(own);
    }
    let config = config.ok_or_else(|| missing("group", &name))?;
    Ok(Json(
        json!({"name": name, "config": config, "members": members, "queues": queues}),
    ))
}

#[derive(Deserialize)]
struct Reset {
    topic: String,
    /// Milliseconds since 1970; None for the end.
    from_ms: Option<u64>,
}

async fn reset(
    State(messages): State<Messages>,
    Path(Group { group }): Path<Group>,
    body: Bytes,
) -> Answer {
    let Reset { topic, from_ms } = serde_json::from_slice(&body).map_err(invalid)?;
    let from_ms = from_ms.map_or(-1, |ms| ms as i64);
    let (group, topic) = (Name::from(&*group), Name::from(&*topic));
    let (mut all, mut refused) = (Vec::new(), None);
    for log in messages.all() {
        let broker = &log.settings().broker_name;
        match offsets::reset(&log, &group, &topic, from_ms, None, None).await {
            Ok(offsets) => all.extend(offsets.iter().map(
                |(_, queue, offset)| json!({"broker": broker, "queue": queue, "offset": offset}),
            )),
            // It may have consumed nothing there.
            Err(error @ ChangeError::Refused(_)) => refused = Some(error),
            Err(error) => return Err(error.into()),
        }
    }
    match refused.filter(|_| all.is_empty()) {
        Some(error) => Err(error.into()),
        None => Ok(Json(json!({ "offsets": all }))),
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NewMessage {
    body: String,
    tag: Option<String>,
    key: Option<String>,
    delay_ms: Option<u64>,
}

async fn send(
    State(messages): State<Messages>,
    Path(Topic { topic }): Path<Topic>,
    body: Bytes,
) -> Answer {
    check_topic(&topic).map_err(invalid)?;
    let new: NewMessage = serde_json::from_slice(&body).map_err(invalid)?;
    if new.body.is_empty() || new.body.len() > BODY_BYTES_MAX {
        return Err(invalid(format!(
            "a message has 1 to {BODY_BYTES_MAX} bytes"
        )));
    }
    let mut properties = Properties::default();
    for (name, value) in [(key::TAGS, new.tag), (key::KEYS, new.key)] {
        if let Some(value) = value {
            properties.set(name, value);
        }
    }
    let sent = messages.send(Outgoing {
        topic: (&*topic).into(),
        queue: Some(0),
        flag: 0,
        sys_flag: 0,
        born_ms: messages.now_ms(),
        born_host: messages.store_host(),
        reconsume_times: 0,
        properties,
        body: new.body.into(),
        due: new.delay_ms.map_or(DeliveryTime::Now, DeliveryTime::After),
        is_half: false,
        repeatable: None,
        producer: 0,
    });
    let sent = sent.await?;
    let id = sent.stored.map(|stored| id(&messages, stored.place));
    Ok(Json(
        json!({"id": id, "queue": sent.queue, "offset": sent.offset()}),
    ))
}

fn id(messages: &Messages, place: Position) -> String {
    let host = messages.store_host();
    let offset = place.offset();
    OffsetId { host, offset }.to_string()
}

fn message_json(messages: &Messages, message: &Delivered) -> Value {
    let properties = message
        .properties
        .iter()
        .map(|(name, value)| (name.to_owned(), value.into()));
    json!({
        "id": id(messages, message.place), "topic": message.topic, "queue": message.queue, "offset": message.offset,
        "stored_ms": message.stored_ms, "born_host": message.message.born_host.to_string(), "reconsumed": message.reconsume_times,
        "properties": properties.collect::<serde_json::Map<_, Value>>(), "bytes": message.message.body.len(),
        "body": String::from_utf8_lossy(&message.message.body),
    })
}

#[derive(Deserialize)]
struct Tail {
    tag: Option<String>,
    key: Option<String>,
    from_ms: Option<u64>,
    /// Offsets of the queues to go on from, as the last answer said.
    after: Option<String>,
    limit: Option<usize>,
}

/// Messages of a topic: those that come from now on, unless a time or offsets are given.
async fn tail(
    State(messages): State<Messages>,
    Path(Topic { topic: name }): Path<Topic>,
    Query(tail): Query<Tail>,
) -> Answer {
    let mut after = tail.after.iter().flat_map(|after| after.split(';'));
    let (mut found, mut next) = (Vec::new(), Vec::new());
    for log in messages.all() {
        let (own, behind) = tail_of(&log, &name, &tail, after.next()).await?;
        found.extend(own.into_iter().map(|message| (log.clone(), message)));
        next.push(behind);
    }
    if next.iter().all(Option::is_none) {
        return Err(missing("topic", &name));
    }
    found.sort_by_key(|(_, message)| (message.stored_ms, message.queue, message.offset));
    let found: Vec<Value> = found
        .iter()
        .map(|(log, message)| message_json(log, message))
        .collect();
    let next: Vec<String> = next.into_iter().map(Option::unwrap_or_default).collect();
    Ok(Json(json!({"messages": found, "after": next.join(";")})))
}

/// Those of one log, and where to go on; None if the topic is not there.
async fn tail_of(
    messages: &Messages,
    name: &str,
    tail: &Tail,
    after: Option<&str>,
) -> Result<(Vec<Delivered>, Option<String>), Problem> {
    let limit = tail.limit.unwrap_or(100).min(COUNT_MAX);
    let ends: Option<Vec<u64>> = {
        let state = messages.state().lock();
        let topic = state.topic(name);
        topic.map(|topic| topic.queues().map(|(_, queue)| queue.next()).collect())
    };
    let Some(ends) = ends else {
        return Ok((Vec::new(), None));
    };
    let mut next = ends.clone();
    if let Some(after) = after.filter(|after| !after.is_empty()) {
        let after: Result<Vec<u64>, _> = after.split(',').map(str::parse).collect();
        next = after.map_err(invalid)?;
        next.resize(ends.len(), 0);
    } else if let Some(from_ms) = tail.from_ms {
        for (queue, offset) in (0..).zip(&mut next) {
            *offset = offsets::by_time(messages, name, queue, from_ms as i64).await?;
        }
    }
    let mut found = Vec::new();
    for (queue, offset) in (0..).zip(&mut next) {
        while found.len() < limit {
            let record = {
                let state = messages.state().lock();
                let queue = state.topic(name).and_then(|topic| topic.queue(queue));
                queue.and_then(|queue| queue.iter(*offset).next())
            };
            let Some((at, record)) = record else {
                break;
            };
            *offset = at + 1;
            if tail
                .tag
                .as_ref()
                .is_some_and(|tag| checksum(tag) != record.tag)
            {
                continue;
            }
            let message = messages
                .message(&name.into(), queue, at, record.place)
                .await?;
            let has_key = |message: &Delivered| {
                let mut keys = super::produce::keys(&message.properties);
                tail.key
                    .as_ref()
                    .is_none_or(|wanted| keys.any(|key| key == wanted))
            };
            found.extend(message.filter(has_key));
        }
    }
    let next: Vec<String> = next.iter().map(ToString::to_string).collect();
    Ok((found, Some(next.join(","))))
}

fn count_letters(messages: &Messages, group: &str) -> usize {
    let state = messages.state().lock();
    let topic = state.topic(&dead_topic(group)).into_iter();
    let queues = topic.flat_map(|topic| topic.queues());
    queues
        .map(|(_, queue)| (queue.next() - queue.first()) as usize)
        .sum()
}

/// The oldest dead letters of a group with their places.
async fn letters(messages: &Messages, group: &str) -> Result<Vec<Delivered>, Problem> {
    let topic = dead_topic(group);
    let records: Vec<(u32, u64, Position)> = {
        let state = messages.state().lock();
        let queues = state
            .topic(&topic)
            .into_iter()
            .flat_map(|topic| topic.queues());
        let records = queues.flat_map(|(number, queue)| {
            queue
                .iter(0)
                .map(move |(offset, record)| (number, offset, record.place))
        });
        records.take(COUNT_MAX).collect()
    };
    let mut found = Vec::new();
    for (queue, offset, place) in records {
        found.extend(messages.message(&topic, queue, offset, place).await?);
    }
    Ok(found)
}

async fn dead(State(messages): State<Messages>, Path(Group { group }): Path<Group>) -> Answer {
    let (mut all, mut count) = (Vec::new(), 0);
    for log in messages.all() {
        count += count_letters(&log, &group);
        let letters = letters(&log, &group).await?;
        all.extend(letters.iter().map(|letter| message_json(&log, letter)));
    }
    Ok(Json(json!({ "messages": all, "count": count })))
}

/// Dead letters go: to their group once more, or for good.
async fn act(
    State(messages): State<Messages>,
    Path(Action { group, action }): Path<Action>,
) -> Answer {
    if action != "resend" && action != "drop" {
        return Err(missing("action", &action));
    }
    let mut count = 0;
    for log in messages.all() {
        // Those that are there now: what is sent again may be back soon.
        for _ in 0..count_letters(&log, &group).div_ceil(COUNT_MAX) {
            count += act_on(&log, &group, action == "resend").await?;
        }
    }
    Ok(Json(json!({ "messages": count })))
}

/// How many dead letters of one log went.
async fn act_on(messages: &Messages, group: &str, resends: bool) -> Result<usize, Problem> {
    let letters = letters(messages, group).await?;
    let again = letters.iter().filter(|_| resends).map(|letter| {
        Command::Back(Back {
            group: group.into(),
            place: messages
                .origin(letter.place)
                .map_or(letter.place, |copied| copied.of),
            tag: checksum(letter.tag().unwrap_or_default()),
            id: checksum(letter.properties.get(key::UNIQUE_ID).unwrap_or_default()),
            after_ms: Some(0),
            times_max: u32::MAX,
            bytes: letter.message.bytes,
        })
    });
    for again in again.collect::<Vec<_>>().chunks(Broker::BATCH_MAX) {
        messages.change_all(again.to_vec()).await?;
    }
    let queues = letters.chunk_by(|one, next| one.queue == next.queue);
    for last in queues.filter_map(<[_]>::last).collect::<Vec<_>>() {
        let gone = Command::Drop {
            topic: last.topic.clone(),
            queue: last.queue,
            before: last.offset + 1,
        };
        messages.change(gone).await?;
    }
    messages.read().await;
    Ok(letters.len())
}

/// What is known of a message, by either of its ids.
async fn show(State(messages): State<Messages>, Path(Id { id: wanted }): Path<Id>) -> Answer {
    for log in messages.all() {
        if let Some(found) = find(&log, &wanted).await? {
            return Ok(Json(found));
        }
    }
    Err(missing("message", &wanted))
}

async fn find(messages: &Messages, wanted: &str) -> Result<Option<Value>, Problem> {
    let sum = checksum(wanted);
    let offset_id = wanted.parse::<OffsetId>().ok();
    // Of several logs it says which one it is of.
    let offset_id = offset_id.filter(|id| {
        let host = id.host.to_string();
        let state = messages.state().lock();
        let mut nodes = state.nodes().values();
        messages.all().len() == 1 || nodes.any(|at| at.broker == host)
    });
    let offset_id = offset_id.map(|id| Position(id.offset as u64));
    let scan = messages.scan(move |state| {
        let mut found = Vec::new();
        for (name, topic) in state.topics().filter(|(name, _)| !name.starts_with('%')) {
            for (number, queue) in topic.queues() {
                let records = queue.iter(0);
                let same = records.filter(|(_, one)| one.id == sum || Some(one.place) == offset_id);
                found.extend(
                    same.map(|(offset, one)| (name.clone(), number, offset, one.place, None)),
                );
            }
        }
        let timed = state
            .timed()
            .map(|(_, place, one)| (place, one, "its time"));
        let halves = state
            .halves()
            .map(|(place, one)| (place, &one.waiter, "its transaction"));
        for (place, one, what) in timed.chain(halves) {
            if one.id == sum || Some(place) == offset_id {
                found.push((one.topic.clone(), one.queue, 0, place, Some(what)));
            }
        }
        found
    });
    for (topic, queue, offset, place, waits_for) in scan.await? {
        let Some(message) = messages.message(&topic, queue, offset, place).await? else {
            continue;
        };
        if Some(place) != offset_id && message.properties.get(key::UNIQUE_ID) != Some(wanted) {
            continue;
        }
        let mut value = message_json(messages, &message);
        match waits_for {
            None => {
                let scan = messages.scan(move |state| deliveries(state, &message));
                value["groups"] = scan.await?;
            }
            Some(what) => (value["offset"], value["waits_for"]) = (Value::Null, what.into()),
        }
        return Ok(Some(value));
    }
    Ok(None)
}

/// What has become of a message in each group.
fn deliveries(state: &Broker, message: &Delivered) -> Value {
    let groups = state.groups().filter_map(|(name, group)| {
        let progress = group.progress(&message.topic, message.queue)?;
        let copies = state.copies_of(message.place, name);
        let is_dead = copies.clone().any(|copied| copied.is_dead);
        let again = copies
            .filter(|copied| !copied.is_dead)
            .map(|copied| copied.times)
            .max();
        let given = progress.attempts(message.offset);
        let what = match given {
            _ if is_dead => "dead",
            Some(_) => "given",
            None if again.is_some() => "again",
            None if progress
                .offset
                .is_some_and(|offset| offset > message.offset) =>
            {
                "consumed"
            }
            None => "waiting",
        };
        Some(json!({"group": name, "state": what, "attempts": given, "reconsumed": again}))
    });
    Value::Array(groups.collect())
}

#[derive(Deserialize)]
struct Which {
    stuck: Option<bool>,
}

/// Messages whose transaction is not decided; stuck ones have been asked about in vain.
async fn transactions(State(messages): State<Messages>, Query(which): Query<Which>) -> Json<Value> {
    let is_wanted = |checks: u32| which.stuck != Some(true) || checks > 1;
    let mut all = Vec::new();
    for log in messages.all() {
        let state = log.frozen();
        let halves = state.halves().filter(|(_, half)| is_wanted(half.checks));
        all.extend(halves.take(COUNT_MAX).map(|(place, half)| {
            json!({"id": id(&log, place), "topic": half.waiter.topic, "since_ms": half.since_ms, "asked": half.checks})
        }));
    }
    Json(json!({ "transactions": all }))
}

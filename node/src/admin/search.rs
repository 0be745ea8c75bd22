//! `GET /search`: finds the objects of all roles by name or ID.

use std::collections::BTreeMap;

use axum::Json;
use diwan_wire_admin::catalog::Catalog;
use diwan_wire_admin::config::ConfigItemList;
use diwan_wire_admin::job::{JobList, Run};
use diwan_wire_admin::mq::{ConsumerGroupList, Message, MessageList, TopicList};
use diwan_wire_admin::overview::{SearchHit, SearchKind, SearchQuery, SearchResults};
use diwan_wire_admin::saga::{MachineList, Saga, SagaList};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::tx::Transaction;
use diwan_wire_admin::{ApiError, ListQuery};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use super::reader::{RouteReader, RouteReaderState, percent_encode};

const DEFAULT_LIMIT: usize = 5;
const LIMIT_MAX: usize = 50;
const TEXT_BYTES_MAX: usize = 512;
/// The minimum length of a message ID. Shorter texts do not start a scan of the queue's index.
const MESSAGE_ID_BYTES_MIN: usize = 16;

/// The fields of a trace that a hit needs.
#[derive(Deserialize)]
struct TraceRoot {
    trace: String,
    service: String,
    operation: String,
}

fn search_hit(kind: SearchKind, id: &str, name: &str) -> SearchHit {
    SearchHit {
        kind,
        id: id.to_owned(),
        name: name.to_owned(),
        namespace: None,
        group: None,
        topic: None,
    }
}

struct Search<'a> {
    reader: &'a RouteReader,
    text: &'a str,
    limit: usize,
}

impl Search<'_> {
    /// Requests the entries of a list whose name contains the text.
    async fn fetch_matching<T: DeserializeOwned>(&self, path: &str) -> Option<T> {
        let text = percent_encode(self.text);
        let limit = self.limit;
        let separator = if path.contains('?') { '&' } else { '?' };
        self.reader
            .get(&format!(
                "{path}{separator}contains={text}&ignore_case=true&limit={limit}"
            ))
            .await
    }

    /// Requests the object that has the text as its ID, if the text `is_id`.
    async fn fetch_by_id<T: DeserializeOwned>(&self, path: &str, is_id: bool) -> Option<T> {
        let path = is_id.then(|| format!("{path}/{}", percent_encode(self.text)))?;
        self.reader.get(&path).await
    }

    /// Returns the objects of all roles whose names contain the search text.
    async fn find_by_name(&self) -> Vec<SearchHit> {
        let (configs, services, jobs, topics, groups, machines, applications) = tokio::join!(
            self.fetch_matching::<ConfigItemList>("/config/v1/items"),
            self.fetch_matching::<Catalog>("/registry/v1/catalog"),
            self.fetch_matching::<JobList>("/job/v1/jobs"),
            self.fetch_matching::<TopicList>("/mq/v1/topics?system=false"),
            self.fetch_matching::<ConsumerGroupList>("/mq/v1/groups"),
            self.fetch_matching::<MachineList>("/saga/v1/machines"),
            self.fetch_matching::<BTreeMap<String, IgnoredAny>>("/quota/v1/rules"),
        );

        let mut hits = Vec::new();
        for item in configs.into_iter().flat_map(|list| list.items) {
            let namespace = item.name.split('/').next().map(str::to_owned);
            hits.push(SearchHit {
                namespace,
                group: Some(item.group),
                ..search_hit(SearchKind::Config, &item.name, &item.data_id)
            });
        }
        hits.extend(
            services
                .into_iter()
                .flat_map(|list| list.services)
                .map(|entry| SearchHit {
                    namespace: Some(entry.namespace),
                    group: Some(entry.group),
                    ..search_hit(SearchKind::Service, &entry.service, &entry.name)
                }),
        );

        let named_hit = |kind, name: &str| search_hit(kind, name, name);
        hits.extend(
            jobs.iter()
                .flat_map(|list| &list.jobs)
                .map(|entry| named_hit(SearchKind::Job, &entry.name)),
        );
        hits.extend(
            topics
                .iter()
                .flat_map(|list| &list.topics)
                .map(|entry| named_hit(SearchKind::Topic, &entry.name)),
        );
        hits.extend(
            groups
                .iter()
                .flat_map(|list| &list.groups)
                .map(|entry| named_hit(SearchKind::Group, &entry.name)),
        );
        hits.extend(
            machines
                .into_iter()
                .flat_map(|list| list.machines)
                .map(|entry| SearchHit {
                    namespace: Some(entry.tenant),
                    ..named_hit(SearchKind::Machine, &entry.name)
                }),
        );
        hits.extend(
            applications
                .iter()
                .flat_map(BTreeMap::keys)
                .map(|name| named_hit(SearchKind::Application, name)),
        );

        hits
    }

    /// Returns the runs, messages, transactions, sagas and traces that the search text identifies.
    /// An ID is looked up only in the roles whose IDs have its form.
    async fn find_by_id(&self) -> Vec<SearchHit> {
        let text = self.text;
        let is_number = |text: &str| text.parse::<u64>().is_ok();
        // A trace ID has at least 16 hexadecimal digits, and SkyWalking's also has separators. An XID
        // ends with a number.
        let is_trace_byte = |byte: u8| byte.is_ascii_hexdigit() || b".-".contains(&byte);
        let is_trace =
            text.len() >= 16 && text.trim_start_matches("TID:").bytes().all(is_trace_byte);
        let by_key = format!(
            "/mq/v1/messages?key={}&limit={}&body_bytes_max=0",
            percent_encode(text),
            self.limit
        );

        let (run, message, keyed_messages, transaction, saga, live_sagas, trace) = tokio::join!(
            self.fetch_by_id::<Run>("/job/v1/runs", is_number(text)),
            self.fetch_by_id::<Message>("/mq/v1/messages", text.len() >= MESSAGE_ID_BYTES_MIN),
            self.reader.get::<MessageList>(&by_key),
            self.fetch_by_id::<Transaction>(
                "/tx/v1/transactions",
                text.rsplit(':').next().is_some_and(is_number)
            ),
            self.fetch_by_id::<Saga>("/saga/v1/sagas", true),
            self.fetch_matching::<SagaList>("/saga/v1/sagas"),
            self.fetch_by_id::<TraceRoot>("/observe/v1/traces", is_trace),
        );

        let mut hits = Vec::new();
        hits.extend(trace.map(|root| {
            let name = format!("{} {}", root.service, root.operation);
            search_hit(SearchKind::Trace, &root.trace, &name)
        }));
        hits.extend(transaction.map(|transaction| {
            search_hit(SearchKind::Transaction, &transaction.xid, &transaction.name)
        }));
        hits.extend(run.map(|run| search_hit(SearchKind::Run, &run.id.to_string(), &run.job)));

        let messages = message
            .into_iter()
            .chain(keyed_messages.into_iter().flat_map(|list| list.messages));
        hits.extend(messages.map(|message| SearchHit {
            topic: Some(message.topic),
            ..search_hit(SearchKind::Message, &message.id, text)
        }));

        // The list also matches the name of the definition, which has a hit of its own.
        let has_text = |name: &str| ListQuery::contains_ignoring_case(name, text);
        let other_sagas = live_sagas
            .into_iter()
            .flat_map(|list| list.sagas)
            .filter(|saga| {
                saga.id != text
                    && (has_text(&saga.id) || saga.business_key.as_deref().is_some_and(has_text))
            });
        let sagas = saga.into_iter().chain(other_sagas);
        hits.extend(sagas.map(|saga| search_hit(SearchKind::Saga, &saga.id, &saga.id)));

        hits
    }
}

pub(super) async fn search_objects(
    routes: RouteReaderState,
    call: ApiRequest,
) -> Reply<SearchResults> {
    let SearchQuery { q, limit } = call.query()?;
    let reader = RouteReader::new(routes, &call)?;
    let text = q.trim();
    if text.is_empty() || text.len() > TEXT_BYTES_MAX {
        return Err(ApiError::invalid_field(
            "q",
            format!("must have 1 to {TEXT_BYTES_MAX} bytes"),
        ));
    }

    let search = Search {
        reader: &reader,
        text,
        limit: limit.unwrap_or(DEFAULT_LIMIT).min(LIMIT_MAX),
    };

    let (mut hits, name_hits) = tokio::join!(search.find_by_id(), search.find_by_name());
    hits.extend(name_hits);
    Ok(Json(SearchResults {
        hits,
        warnings: reader.into_warnings(),
    }))
}

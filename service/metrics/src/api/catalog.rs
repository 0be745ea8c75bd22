//! The routes that list series, labels, exemplars, descriptions and targets.

use std::collections::{BTreeMap, BTreeSet};

use diwan_core_cold::ColdSort as _;
use diwan_core_net::admission::TelemetryWork;

use diwan_storage_tsdb::Selection;
use diwan_wire_admin::metrics::NodeMetricsStatus;
use diwan_wire_samples::key;
use serde_json::{Map, Value, json};

use super::response::{TRUNCATED_WARNING, write_json};
use super::result_json::Seconds;
use super::{ErrorResponse, Parameters, SuccessResponse};
use crate::Metrics;
use crate::evaluate::{QueryContext, to_query_error};
use crate::peers::{FoundExemplar, PeerRequest};
use crate::scrape::TargetReport;
use crate::service::LARGEST_COUNT;

/// Maximum number of series, label names or label values in a response.
const ITEMS_MAX: usize = 100_000;
/// The memory of such an item apart from its text.
const ITEM_OVERHEAD_BYTES: usize = 64;
/// Maximum number of exemplars from each node for each selector.
const EXEMPLARS_MAX: usize = 5_000;

/// The key of a series, and the time, labels and value of one of its exemplars.
type SeriesExemplar = (String, i64, String, String);

fn labels_of_key(key: &str) -> BTreeMap<&str, &str> {
    key::labels(key).collect()
}

fn truncate_with_warning(
    items: BTreeSet<String>,
    limit: usize,
    warnings: &mut BTreeSet<String>,
) -> Vec<String> {
    if items.len() > limit {
        warnings.insert(TRUNCATED_WARNING.to_owned());
    }
    items.into_iter().take(limit).collect()
}

/// Decodes a name that a client has escaped for a path, such as `U__http_2e_route`.
///
/// Source: prometheus/common:model/metric.go
fn unescape_name(name: &str) -> Option<String> {
    let mut rest = name.strip_prefix("U__")?;
    let mut unescaped = String::new();
    while let Some((before, after)) = rest.split_once('_') {
        let code;
        (code, rest) = after.split_once('_')?;
        unescaped.push_str(before);
        unescaped.push(if code.is_empty() {
            '_'
        } else {
            char::from_u32(u32::from_str_radix(code, 16).ok()?)?
        });
    }
    Some(unescaped + rest)
}

impl Metrics {
    pub(super) async fn list_series(
        &self,
        parameters: Parameters,
    ) -> Result<SuccessResponse, ErrorResponse> {
        let range_ms = parameters.range_ms()?;
        let limit = parameters.limit()?.min(ITEMS_MAX);
        if parameters.get("match[]").is_none() {
            return Err(ErrorResponse::invalid_parameter(
                "match[]",
                "it is required",
            ));
        }

        let selectors = parameters.selectors()?;
        let read_keys = move |context: &QueryContext<'_>| {
            let mut keys = BTreeSet::new();
            let mut bytes = 0;
            for matchers in selectors {
                let selection = Selection::new(&matchers, range_ms.clone());
                context.scan(&selection, false, |cursor| {
                    let key = cursor.key().unwrap_or_default();
                    bytes += key.len() + ITEM_OVERHEAD_BYTES;
                    context.reserve_result(bytes)?;
                    keys.insert(key.to_owned());
                    Ok(keys.len() <= limit)
                })?;
            }

            let mut warnings = context.warnings.take();
            let keys = truncate_with_warning(keys, limit, &mut warnings);
            let write_labels =
                |key: String, out: &mut Vec<u8>| write_json(&labels_of_key(&key), out);
            Ok(SuccessResponse::list(keys, write_labels, warnings)
                .holding(context.take_memory(bytes)))
        };

        let timeout = self.options.query_timeout;
        Ok(self
            .run_query(&self.evaluators, TelemetryWork::Query, timeout, read_keys)
            .await?)
    }

    /// Lists the values of the label `name`, or without it the names of labels.
    pub(super) async fn list_labels(
        &self,
        parameters: &Parameters,
        name: Option<&str>,
    ) -> Result<SuccessResponse, ErrorResponse> {
        let _slot = self.evaluators.acquire().await;
        let range_ms = parameters.range_ms()?;
        let limit = parameters.limit()?.min(ITEMS_MAX);
        let name = name.map(|name| unescape_name(name).unwrap_or_else(|| name.to_owned()));
        let mut selectors = parameters.selectors()?;

        // A request without `match[]` gets one empty selector, so the loop below runs once.
        selectors.resize(selectors.len().max(1), Vec::new());

        let mut distinct_items = BTreeSet::new();
        let mut warnings = BTreeSet::new();
        for matchers in selectors {
            let selector = (&Selection::new(&matchers, range_ms.clone())).into();

            // One item more than the limit is requested, so that truncation can be detected.
            let request = PeerRequest::Labels {
                selector,
                name: name.clone(),
                limit: limit + 1,
            };
            let (responses, missing_node_warnings) = self
                .gather_from_all_nodes::<(Vec<String>, Vec<String>)>(request)
                .await;
            warnings.extend(missing_node_warnings);
            for (_, (items, node_warnings)) in responses {
                distinct_items.extend(items);
                warnings.extend(node_warnings);
            }
        }

        let items = truncate_with_warning(distinct_items, limit, &mut warnings);
        let mut memory = self.reserve_memory(TelemetryWork::Query);
        let bytes = items
            .iter()
            .map(|item| item.len() + ITEM_OVERHEAD_BYTES)
            .sum();
        memory.grow_to(bytes).map_err(to_query_error)?;

        let write_item = |item: String, out: &mut Vec<u8>| write_json(&item, out);
        Ok(SuccessResponse::list(items, write_item, warnings).holding(memory))
    }

    /// Returns the exemplars of all nodes, sorted by series and time, and the warnings.
    pub(super) async fn find_exemplars(
        &self,
        parameters: &Parameters,
    ) -> Result<(Vec<SeriesExemplar>, BTreeSet<String>), ErrorResponse> {
        let _slot = self.evaluators.acquire().await;
        let range_ms = parameters.range_ms()?;
        let mut distinct_exemplars = BTreeSet::new();
        let mut warnings = BTreeSet::new();

        for matchers in parameters.parse_query()?.selectors()? {
            let selector = (&Selection::new(&matchers, range_ms.clone())).into();
            let request = PeerRequest::Exemplars {
                selector,
                limit: EXEMPLARS_MAX,
            };
            let (responses, missing_node_warnings) = self
                .gather_from_all_nodes::<(Vec<FoundExemplar>, Vec<String>)>(request)
                .await;
            warnings.extend(missing_node_warnings);
            for (_, (exemplars, node_warnings)) in responses {
                distinct_exemplars.extend(
                    exemplars
                        .into_iter()
                        .map(|(key, labels, time_ms, value)| (key, time_ms, labels, value)),
                );
                warnings.extend(node_warnings);
            }
        }

        Ok((Vec::from_iter(distinct_exemplars), warnings))
    }

    pub(super) async fn list_exemplars(
        &self,
        parameters: &Parameters,
    ) -> Result<SuccessResponse, ErrorResponse> {
        let (distinct_exemplars, warnings) = self.find_exemplars(parameters).await?;
        let series = distinct_exemplars.chunk_by(|left, right| left.0 == right.0).map(|series_exemplars| {
            let exemplars = series_exemplars.iter().map(|(_, time_ms, key, value)| json!({ "labels": labels_of_key(key), "value": value, "timestamp": Seconds(*time_ms) }));
            json!({ "seriesLabels": labels_of_key(&series_exemplars[0].0), "exemplars": Vec::from_iter(exemplars) })
        });
        Ok(SuccessResponse::new(&Vec::from_iter(series), warnings))
    }

    pub(super) async fn list_metadata(
        &self,
        parameters: &Parameters,
    ) -> Result<SuccessResponse, ErrorResponse> {
        let metric = parameters.get("metric").map(str::to_owned);
        // Unlike on the other routes, a negative limit is valid here.
        let limit = parameters.get("limit").and_then(|text| text.parse().ok());
        let (responses, warnings) = self
            .gather_from_all_nodes::<Map<String, Value>>(PeerRequest::Metadata { metric })
            .await;
        let descriptions: BTreeMap<_, _> = responses
            .into_iter()
            .flat_map(|(_, metadata)| metadata)
            .collect();
        Ok(SuccessResponse::new(
            &Map::from_iter(descriptions.into_iter().take(limit.unwrap_or(usize::MAX))),
            warnings,
        ))
    }

    /// Lists the metrics and jobs with the most series. A series counts once for each node that has it.
    pub(super) async fn list_cardinalities(&self) -> Result<SuccessResponse, ErrorResponse> {
        let (nodes, warnings) = self
            .gather_from_all_nodes::<NodeMetricsStatus>(PeerRequest::Status)
            .await;
        let largest =
            |prefix: &str, counts_of: fn(&NodeMetricsStatus) -> &BTreeMap<String, u64>| {
                let mut totals = BTreeMap::<&str, u64>::new();
                for (name, count) in nodes.iter().flat_map(|(_, status)| counts_of(status)) {
                    *totals.entry(name).or_default() += count;
                }

                let mut totals = Vec::from_iter(totals);
                totals.cold_sort_by_key(|(_, count)| std::cmp::Reverse(*count));
                let entries = totals.into_iter().take(LARGEST_COUNT);
                Value::from_iter(entries.map(
                    |(name, count)| json!({ "name": format!("{prefix}{name}"), "value": count }),
                ))
            };

        let series: u64 = nodes.iter().map(|(_, status)| status.series).sum();
        let statistics = json!({
            "headStats": { "numSeries": series },
            "seriesCountByMetricName": largest("", |status| &status.largest),
            "labelValueCountByLabelName": largest("", |status| &status.largest_labels),
            "seriesCountByLabelValuePair": largest("job=", |status| &status.largest_jobs),
            "memoryInBytesByLabelName": [],
        });
        Ok(SuccessResponse::new(&statistics, warnings))
    }

    pub(super) async fn list_scrape_targets(
        &self,
        parameters: &Parameters,
    ) -> Result<SuccessResponse, ErrorResponse> {
        let (responses, warnings) = self
            .gather_from_all_nodes::<Vec<TargetReport>>(PeerRequest::Targets)
            .await;
        let mut active = Vec::from_iter(responses.into_iter().flat_map(|(_, reports)| reports));

        let pool = parameters.get("scrapePool");
        let is_listed = |other_state: &str, name: &str| {
            parameters.get("state") != Some(other_state) && pool.is_none_or(|pool| name == pool)
        };
        active.retain(|report| is_listed("dropped", &report.scrape_pool));
        active.cold_sort_by(|left, right| {
            (&left.scrape_pool, &left.scrape_url).cmp(&(&right.scrape_pool, &right.scrape_url))
        });

        let discovery = self.targets.lock().discovery.clone();
        let dropped = discovery
            .dropped
            .iter()
            .filter(|(name, _)| is_listed("active", name));
        let dropped =
            dropped.map(|(name, labels)| json!({ "discoveredLabels": labels, "scrapePool": name }));

        let targets = json!({
            "activeTargets": active,
            "droppedTargets": Vec::from_iter(dropped),
            "droppedTargetCounts": discovery.dropped_counts,
        });
        Ok(SuccessResponse::new(
            &targets,
            warnings.into_iter().chain(discovery.errors),
        ))
    }
}

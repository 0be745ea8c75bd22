//! The labels that come from attributes and from the resource of a sender.

use std::collections::BTreeMap;

use diwan_wire_hash::fnv1a;
use diwan_wire_otlp::KeyValue;
use diwan_wire_otlp::metrics::{DELTA, Metric, ResourceMetrics};

use super::ExportOrigin;
use super::names::label_name;
use crate::{METRIC_NAME, key};

/// The resource attributes that become the labels `job` and `instance`.
const IDENTIFYING_ATTRIBUTES: [&str; 3] =
    ["service.namespace", "service.name", "service.instance.id"];
/// The resource attributes that name the location of a sender, the most specific one first.
const LOCATION_ATTRIBUTES: [&str; 2] = ["k8s.pod.name", "host.name"];
/// The resource attributes that differ between the processes of one host.
const PROCESS_ATTRIBUTES: [&str; 3] = ["process.pid", "container.id", "k8s.pod.name"];
/// Maximum length of a value that comes from a resource, in bytes. The Java agent reports the whole
/// command line.
const RESOURCE_VALUE_BYTES_MAX: usize = 1 << 10;

pub(super) type Labels = BTreeMap<String, String>;

/// Converts attributes. Values whose keys have the same label name are joined.
pub(super) fn attributes_to_labels<'a>(
    attributes: impl IntoIterator<Item = &'a KeyValue>,
) -> Labels {
    // One label above the limit makes the batch reject the series.
    let mut sorted = Vec::from_iter(attributes.into_iter().take(key::LABELS_MAX + 1));
    sorted.sort_by_key(|attribute| &attribute.key);

    let mut labels = Labels::new();
    for attribute in sorted {
        let value = labels.entry(label_name(&attribute.key)).or_default();
        if !value.is_empty() {
            value.push(';');
        }
        value.push_str(&attribute.value_text());
    }

    labels.remove(METRIC_NAME);
    labels
}

fn with_truncated_values(mut labels: Labels) -> Labels {
    for value in labels.values_mut() {
        value.truncate(value.floor_char_boundary(RESOURCE_VALUE_BYTES_MAX));
    }
    labels
}

fn attribute_text(attributes: &[KeyValue], key: &str) -> Option<String> {
    let attribute = attributes.iter().find(|attribute| attribute.key == key);
    attribute.map(KeyValue::value_text)
}

/// Returns the earliest start of a metric's cumulative points, in nanoseconds.
fn cumulative_start_ns(metric: &Metric) -> Option<u64> {
    let sums = metric
        .sum
        .iter()
        .filter(|sum| sum.aggregation_temporality != DELTA);
    let histograms = metric
        .histogram
        .iter()
        .filter(|histogram| histogram.aggregation_temporality != DELTA);
    let exponentials = metric
        .exponential_histogram
        .iter()
        .filter(|histogram| histogram.aggregation_temporality != DELTA);

    let sum_starts = sums
        .flat_map(|sum| &sum.data_points)
        .map(|point| point.start_time_unix_nano);
    let histogram_starts = histograms
        .flat_map(|histogram| &histogram.data_points)
        .map(|point| point.start_time_unix_nano);
    let exponential_starts = exponentials
        .flat_map(|histogram| &histogram.data_points)
        .map(|point| point.start_time_unix_nano);

    let starts = sum_starts.chain(histogram_starts).chain(exponential_starts);
    starts.filter(|start_ns| *start_ns > 0).min()
}

/// Returns the start of a sender's oldest cumulative point, if no attribute identifies its
/// process. Two Micrometer registries, for example, have the same attributes.
fn identifying_start_ns(
    resource_metrics: &ResourceMetrics,
    attributes: &[KeyValue],
) -> Option<u64> {
    let has_attribute = |key: &&str| attribute_text(attributes, key).is_some();
    if PROCESS_ATTRIBUTES.iter().any(has_attribute) {
        return None;
    }

    let scopes = resource_metrics.scope_metrics.iter();
    let metrics = scopes.flat_map(|scope| &scope.metrics);
    metrics.filter_map(cumulative_start_ns).min()
}

/// How a sender was named while it had only gauges and summaries.
pub(super) struct FormerName {
    /// The label `instance`. It is empty if the sender had none.
    pub(super) instance: String,
    /// The start of the sender's first cumulative point.
    pub(super) until_ms: i64,
}

/// The labels that a resource contributes to its series.
#[derive(Default)]
pub(super) struct ResourceLabels {
    /// `job` and `instance`. They replace the attributes of a point that have the same names.
    identity: Labels,
    /// The labels that a series gets unless its point has an attribute of the same name.
    defaults: Labels,
    /// The attributes that do not identify the sender.
    description: Labels,
    /// Present if the sender is named after a start time.
    pub(super) former_name: Option<FormerName>,
}

impl ResourceLabels {
    /// `promoted` lists the keys of the attributes that become labels of every series.
    pub(super) fn new(
        resource_metrics: &ResourceMetrics,
        origin: ExportOrigin,
        promoted: &[String],
    ) -> Self {
        let resource = resource_metrics.resource.as_ref();
        let attributes = resource.map_or(&[][..], |resource| &resource.attributes);
        let [namespace, name, instance] =
            IDENTIFYING_ATTRIBUTES.map(|key| attribute_text(attributes, key));

        let job = name.map(|name| match namespace {
            Some(namespace) => format!("{namespace}/{name}"),
            None => name,
        });
        let identity = [("job", job), ("instance", instance)]
            .into_iter()
            .filter_map(|(name, value)| Some((name.to_owned(), value?)));

        let select = |is_selected: &dyn Fn(&String) -> bool| {
            let selected = attributes
                .iter()
                .filter(|attribute| is_selected(&attribute.key));
            with_truncated_values(attributes_to_labels(selected))
        };
        let mut labels = Self {
            identity: with_truncated_values(identity.collect()),
            defaults: select(&|key| promoted.contains(key)),
            description: select(&|key| !IDENTIFYING_ATTRIBUTES.contains(&key.as_str())),
            former_name: None,
        };
        if labels.identity.contains_key("instance") {
            return labels;
        }

        // The parts of a divided export have different oldest points.
        let start_ns = match origin {
            ExportOrigin::Process => identifying_start_ns(resource_metrics, attributes),
            ExportOrigin::Relay => None,
        };
        if let Some(instance) = labels.derive_instance(attributes, start_ns) {
            labels.defaults.insert("instance".to_owned(), instance);
        }
        labels.former_name = start_ns.map(|start_ns| FormerName {
            instance: labels.derive_instance(attributes, None).unwrap_or_default(),
            until_ms: (start_ns / 1_000_000) as i64,
        });
        labels
    }

    /// Names a sender that has no `service.instance.id`, so that it does not share its series with
    /// the other instances of its service. The name depends only on the request, because the next
    /// request may arrive at another node.
    fn derive_instance(&self, attributes: &[KeyValue], start_ns: Option<u64>) -> Option<String> {
        // The attributes that describe the SDK are the same in all instances.
        let describing = self.description.iter();
        let distinguishing =
            Vec::from_iter(describing.filter(|(name, _)| !name.starts_with("telemetry_")));
        if distinguishing.is_empty() && start_ns.is_none() {
            return None;
        }

        let texts = distinguishing
            .iter()
            .flat_map(|(name, value)| [name, value]);
        let bytes = texts.flat_map(|text| text.bytes().chain([0]));
        let hash = fnv1a(bytes.chain(start_ns.unwrap_or(0).to_le_bytes()));
        let hash = (hash ^ hash >> 32) as u32;

        let mut locations = LOCATION_ATTRIBUTES.iter();
        Some(
            match locations.find_map(|key| attribute_text(attributes, key)) {
                Some(location) => format!("{location:.100}/{hash:08x}"),
                None => format!("{hash:08x}"),
            },
        )
    }

    /// Returns the labels of a point with these attributes.
    pub(super) fn for_point(&self, attributes: &[KeyValue]) -> Labels {
        let mut labels = self.defaults.clone();
        labels.extend(attributes_to_labels(attributes));
        labels.extend(self.identity.clone());
        labels
    }

    /// Returns the labels of `target_info`, unless that series would describe or identify nothing.
    pub(super) fn for_target_info(&self) -> Option<Labels> {
        if self.description.is_empty() || self.identity.is_empty() {
            return None;
        }

        let mut labels = self.description.clone();
        labels.extend(self.for_point(&[]));
        Some(labels)
    }
}

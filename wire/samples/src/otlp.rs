//! Conversion of OTLP metrics to Prometheus' series.
//!
//! Source: prometheus/prometheus:storage/remote/otlptranslator/prometheusremotewrite/helper.go

use std::collections::BTreeMap;

use diwan_wire_otlp::metrics::{
    self, DELTA, ExportMetricsServiceRequest, Metric, NO_RECORDED_VALUE,
};
use diwan_wire_otlp::{KeyValue, Resource, to_hex};

use crate::otlp_names::{label_name, metric_name, unit_suffixes};
use crate::{Batch, DropReason, Error, METRIC_NAME, STALE_MARKER, Sample, key};

/// The resource attributes that become the labels `job` and `instance`.
const IDENTIFYING_ATTRIBUTES: [&str; 3] =
    ["service.namespace", "service.name", "service.instance.id"];
/// Maximum length of a value that comes from a resource, in bytes. The Java agent reports the whole
/// command line.
const RESOURCE_VALUE_BYTES_MAX: usize = 1 << 10;

type Labels = BTreeMap<String, String>;

/// Converts attributes. Values whose keys have the same label name are joined.
fn attributes_to_labels<'a>(attributes: impl IntoIterator<Item = &'a KeyValue>) -> Labels {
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

fn truncate_label_values(labels: &mut Labels) {
    for value in labels.values_mut() {
        value.truncate(value.floor_char_boundary(RESOURCE_VALUE_BYTES_MAX));
    }
}

fn identity_labels(resource: &Resource) -> Labels {
    let [namespace, name, instance] = IDENTIFYING_ATTRIBUTES.map(|key| {
        let matching = resource
            .attributes
            .iter()
            .find(|attribute| attribute.key == key);
        matching.map(KeyValue::value_text)
    });

    let job = name.map(|name| match namespace {
        Some(namespace) => format!("{namespace}/{name}"),
        None => name,
    });
    let pairs = [("job", job), ("instance", instance)].into_iter();
    let mut labels = pairs
        .filter_map(|(name, value)| Some((name.to_owned(), value?)))
        .collect();
    truncate_label_values(&mut labels);
    labels
}

/// Formats the bound of a bucket or a quantile.
fn bound_text(bound: f64) -> String {
    if bound == f64::INFINITY {
        "+Inf".to_owned()
    } else {
        bound.to_string()
    }
}

/// The properties that all series of one data point share.
struct PointContext {
    labels: Labels,
    time_ms: i64,
    is_stale: bool,
}

/// Writes the metrics of one resource to a batch.
struct ResourceConverter<'a> {
    batch: &'a mut Batch,
    identity: Labels,
    name: String,
    is_delta: bool,
    latest_ms: Option<i64>,
}

impl ResourceConverter<'_> {
    fn point_context(&mut self, attributes: &[KeyValue], time_ns: u64, flags: u32) -> PointContext {
        let mut labels = attributes_to_labels(attributes);
        labels.extend(self.identity.clone());
        let time_ms = (time_ns / 1_000_000) as i64;
        self.latest_ms = self.latest_ms.max(Some(time_ms));
        PointContext {
            labels,
            time_ms,
            is_stale: flags & NO_RECORDED_VALUE != 0,
        }
    }

    fn add_sample(
        &mut self,
        point: &PointContext,
        suffix: &str,
        extra: Option<(&str, f64)>,
        value: f64,
    ) -> Result<(), Error> {
        let name = format!("{}{suffix}", self.name);
        let extra = extra.map(|(name, bound)| (name, bound_text(bound)));

        let mut pairs =
            Vec::from_iter(point.labels.iter().map(|(name, value)| (&**name, &**value)));
        if let Some((name, value)) = &extra {
            pairs.retain(|(label_name, _)| label_name != name);
            pairs.push((name, value));
        }
        pairs.push((METRIC_NAME, &name));

        self.batch.start(&mut pairs);
        self.batch.set_delta(self.is_delta);
        let value = if point.is_stale { STALE_MARKER } else { value };
        self.batch.push(Sample {
            time_ms: point.time_ms,
            value,
        });
        self.batch.check_size()
    }

    fn add_exemplar(&mut self, exemplar: &metrics::Exemplar) -> Result<(), Error> {
        let ids = [
            ("trace_id", &exemplar.trace_id),
            ("span_id", &exemplar.span_id),
        ];
        let sample = Sample {
            time_ms: (exemplar.time_unix_nano / 1_000_000) as i64,
            value: exemplar.value(),
        };
        self.batch.push_exemplar(
            &mut ids.map(|(name, id)| (name.to_owned(), to_hex(id))),
            sample,
        );
        self.batch.check_size()
    }

    fn add_histogram_point(&mut self, data: &metrics::HistogramDataPoint) -> Result<(), Error> {
        let point = self.point_context(&data.attributes, data.time_unix_nano, data.flags);
        if let Some(sum) = data.sum {
            self.add_sample(&point, "_sum", None, sum)?;
        }
        self.add_sample(&point, "_count", None, data.count as f64)?;

        let mut exemplars = Vec::from_iter(&data.exemplars);
        exemplars.sort_by(|left, right| left.value().total_cmp(&right.value()));
        let mut exemplars = exemplars.into_iter().peekable();
        let mut total = 0.0;
        // Micrometer lists the last bound, although OTLP implies it.
        let finite_buckets = data
            .explicit_bounds
            .iter()
            .zip(&data.bucket_counts)
            .filter(|(bound, _)| bound.is_finite());
        let buckets = finite_buckets.map(|(bound, count)| {
            total += *count as f64;
            (*bound, total)
        });

        for (bound, count) in buckets.chain([(f64::INFINITY, data.count as f64)]) {
            self.add_sample(&point, "_bucket", Some(("le", bound)), count)?;
            while let Some(exemplar) = exemplars.next_if(|candidate| candidate.value() <= bound) {
                self.add_exemplar(exemplar)?;
            }
        }
        Ok(())
    }

    fn add_summary_point(&mut self, data: &metrics::SummaryDataPoint) -> Result<(), Error> {
        let point = self.point_context(&data.attributes, data.time_unix_nano, data.flags);
        self.add_sample(&point, "_sum", None, data.sum)?;
        self.add_sample(&point, "_count", None, data.count as f64)?;
        let mut quantiles = data.quantile_values.iter();
        quantiles.try_for_each(|quantile| {
            self.add_sample(
                &point,
                "",
                Some(("quantile", quantile.quantile)),
                quantile.value,
            )
        })
    }

    fn add_number_point(&mut self, data: &metrics::NumberDataPoint) -> Result<(), Error> {
        let point = self.point_context(&data.attributes, data.time_unix_nano, data.flags);
        self.add_sample(&point, "", None, data.value())?;
        data.exemplars
            .iter()
            .try_for_each(|exemplar| self.add_exemplar(exemplar))
    }

    fn start_metric(
        &mut self,
        metric: &Metric,
        kind: &'static str,
        last_word: Option<&str>,
        temporality: i32,
    ) {
        // The batch rejects a longer name anyway, and it would be copied for each series.
        let truncate = |text: &'_ str| text[..text.floor_char_boundary(key::BYTES_MAX)].to_owned();
        let units = unit_suffixes(&truncate(&metric.unit));
        self.name = metric_name(&truncate(&metric.name), &units, last_word);
        self.is_delta = temporality == DELTA;
        self.batch
            .describe(&self.name, kind, &metric.description, &units.join("_"));
    }

    fn add_metric(&mut self, metric: &Metric) -> Result<(), Error> {
        if metric
            .name
            .chars()
            .all(|item| !item.is_ascii_alphanumeric())
        {
            let explain = || {
                format!(
                    "the metric name {:?} has no ASCII letter or digit",
                    format!("{:.100}", metric.name)
                )
            };
            self.batch.drops.add(DropReason::Invalid, 1, explain);
        } else if let Some(gauge) = &metric.gauge {
            self.start_metric(metric, "gauge", (metric.unit == "1").then_some("ratio"), 0);
            gauge
                .data_points
                .iter()
                .try_for_each(|item| self.add_number_point(item))?;
        } else if let Some(sum) = &metric.sum {
            let kind = if sum.is_monotonic { "counter" } else { "gauge" };
            self.start_metric(
                metric,
                kind,
                sum.is_monotonic.then_some("total"),
                sum.aggregation_temporality,
            );
            sum.data_points
                .iter()
                .try_for_each(|item| self.add_number_point(item))?;
        } else if let Some(histogram) = &metric.histogram {
            self.start_metric(metric, "histogram", None, histogram.aggregation_temporality);
            histogram
                .data_points
                .iter()
                .try_for_each(|item| self.add_histogram_point(item))?;
        } else if let Some(summary) = &metric.summary {
            self.start_metric(metric, "summary", None, 0);
            summary
                .data_points
                .iter()
                .try_for_each(|item| self.add_summary_point(item))?;
        } else if let Some(histogram) = &metric.exponential_histogram {
            let explain = || {
                format!(
                    "{:.100} is an exponential histogram: use explicit buckets",
                    metric.name
                )
            };
            self.batch.drops.add(
                DropReason::NativeHistogram,
                histogram.data_points.len(),
                explain,
            );
        }
        self.batch.check_size()
    }

    /// Adds `add_target_info`, which has the resource's other attributes.
    fn add_target_info(&mut self, resource: &Resource) -> Result<(), Error> {
        let attributes = resource.attributes.iter();
        let mut labels = attributes_to_labels(
            attributes.filter(|attribute| !IDENTIFYING_ATTRIBUTES.contains(&&*attribute.key)),
        );
        let is_useful = !labels.is_empty() && !self.identity.is_empty();
        let Some(time_ms) = self.latest_ms.filter(|_| is_useful) else {
            return Ok(());
        };

        truncate_label_values(&mut labels);
        labels.extend(self.identity.clone());
        (self.name, self.is_delta) = ("target_info".to_owned(), false);
        self.add_sample(
            &PointContext {
                labels,
                time_ms,
                is_stale: false,
            },
            "",
            None,
            1.0,
        )
    }
}

/// Converts a request.
///
/// # Errors
///
/// The result is too large.
pub fn from_otlp(request: &ExportMetricsServiceRequest) -> Result<Batch, Error> {
    let mut batch = Batch::default();
    let empty_resource = Resource::default();
    for resource_metrics in &request.resource_metrics {
        let resource = resource_metrics
            .resource
            .as_ref()
            .unwrap_or(&empty_resource);
        let mut converter = ResourceConverter {
            batch: &mut batch,
            identity: identity_labels(resource),
            name: String::new(),
            is_delta: false,
            latest_ms: None,
        };

        for metric in resource_metrics
            .scope_metrics
            .iter()
            .flat_map(|scope| &scope.metrics)
        {
            converter.add_metric(metric)?;
        }
        converter.add_target_info(resource)?;
    }
    Ok(batch)
}

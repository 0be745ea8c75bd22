//! The data and metrics that all instances of a module share. They survive a reload.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use diwan_core_metrics::Text;
use parking_lot::Mutex;

use super::sandbox::Status;

/// Maximum size of a module's shared data, in bytes. Each entry counts with `ENTRY_OVERHEAD` more.
const DATA_BYTES_MAX: usize = 64 << 20;
const ENTRY_OVERHEAD: usize = 64;
const METRICS_MAX: usize = 10_000;
const NAME_BYTES_MAX: usize = 256;

static STATE_BY_PLUGIN: Mutex<BTreeMap<String, Arc<SharedPluginState>>> =
    Mutex::new(BTreeMap::new());

#[derive(Default)]
pub(super) struct SharedPluginState {
    data: Mutex<SharedEntries>,
    metrics: Mutex<Metrics>,
}

#[derive(Default)]
struct SharedEntries {
    /// Each value with its version, by which a module detects concurrent changes.
    values: HashMap<Vec<u8>, (Vec<u8>, u32)>,
    bytes: usize,
    last_version: u32,
}

#[derive(Default)]
struct Metrics {
    all: Vec<Metric>,
    /// The index of each metric, by its name in the Prometheus format.
    by_name: HashMap<String, u32>,
}

pub(super) struct Metric {
    pub(super) kind: MetricKind,
    /// The value, or the sum of a histogram's samples.
    pub(super) value: u64,
    pub(super) samples: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MetricKind {
    Counter,
    Gauge,
    Histogram,
}

impl SharedPluginState {
    pub(super) fn for_plugin(name: &str) -> Arc<Self> {
        STATE_BY_PLUGIN
            .lock()
            .entry(name.to_owned())
            .or_default()
            .clone()
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<(Vec<u8>, u32)> {
        self.data.lock().values.get(key).cloned()
    }

    /// Stores a value if `version` is 0 or the current one. An empty value removes the entry.
    pub(super) fn set(&self, key: &[u8], value: &[u8], version: u32) -> Result<(), Status> {
        let data = &mut *self.data.lock();
        let old = data.values.get(key);
        if version != 0 && old.is_some_and(|(_, current)| *current != version) {
            return Err(Status::CAS_MISMATCH);
        }

        let size = |value: &[u8]| {
            if value.is_empty() {
                0
            } else {
                ENTRY_OVERHEAD + key.len() + value.len()
            }
        };
        let bytes = data.bytes + size(value) - old.map_or(0, |(old, _)| size(old));
        if bytes > DATA_BYTES_MAX {
            return Err(Status::INTERNAL_FAILURE);
        }

        (data.bytes, data.last_version) = (bytes, data.last_version.wrapping_add(1).max(1));
        if value.is_empty() {
            data.values.remove(key);
        } else {
            data.values
                .insert(key.to_vec(), (value.to_vec(), data.last_version));
        }
        Ok(())
    }

    /// Returns the ID of a metric, which is created if it is new.
    pub(super) fn define_metric(&self, kind: MetricKind, name: &[u8]) -> Result<u32, Status> {
        let name = name.iter().take(NAME_BYTES_MAX).map(|&byte| {
            if byte.is_ascii_alphanumeric() {
                char::from(byte)
            } else {
                '_'
            }
        });
        let name = format!("wasm_{}", name.collect::<String>());

        let Metrics { all, by_name } = &mut *self.metrics.lock();
        match by_name.get(&name) {
            Some(&id) if all[id as usize].kind == kind => Ok(id),
            Some(_) => Err(Status::BAD_ARGUMENT),
            None if all.len() == METRICS_MAX => Err(Status::INTERNAL_FAILURE),
            None => {
                all.push(Metric {
                    kind,
                    value: 0,
                    samples: 0,
                });
                Ok(*by_name.entry(name).or_insert(all.len() as u32 - 1))
            }
        }
    }

    pub(super) fn with_metric<T>(
        &self,
        id: u32,
        access: impl FnOnce(&mut Metric) -> Result<T, Status>,
    ) -> Result<T, Status> {
        access(
            self.metrics
                .lock()
                .all
                .get_mut(id as usize)
                .ok_or(Status::NOT_FOUND)?,
        )
    }
}

/// Appends the metrics of all modules. A histogram appears as a summary without quantiles.
pub(crate) fn write_metrics(out: &mut Text) {
    let mut families = BTreeMap::<String, Text>::new();
    for (plugin, shared) in &*STATE_BY_PLUGIN.lock() {
        let metrics = shared.metrics.lock();
        let labels = [("plugin", plugin.as_str())];
        for (name, &id) in &metrics.by_name {
            let metric = &metrics.all[id as usize];
            let text = families.entry(name.clone()).or_default();

            if text.0.is_empty() {
                text.head(
                    name,
                    ["counter", "gauge", "summary"][metric.kind as usize],
                    "Defined by a WebAssembly filter.",
                );
            }

            match metric.kind {
                MetricKind::Counter => text.integer_sample(name, &labels, metric.value),
                MetricKind::Gauge => text.sample(name, &labels, metric.value as i64 as f64),
                MetricKind::Histogram => {
                    text.integer_sample(&format!("{name}_sum"), &labels, metric.value);
                    text.integer_sample(&format!("{name}_count"), &labels, metric.samples);
                }
            }
        }
    }

    out.0.extend(families.into_values().map(|text| text.0));
}

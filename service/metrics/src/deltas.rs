//! Stores deltas, which a load balancer may spread over the nodes, as one total for each series.
//!
//! Every node passes a sender's deltas to the same owner: the first node that responds, in an order
//! that depends only on the sender. The owner continues from the newest total in the cluster, so a
//! change of owner looks like nothing at all, or like a counter reset if the former owner is down.

use std::collections::{BTreeMap, HashSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::Instant;

use diwan_core_promql::{Matcher, Operator, STALE_MARKER};
use diwan_service_role::SamplesError;
use diwan_storage_tsdb::{FUTURE_MS_MAX, Selection, StoreError};
use diwan_wire_hash::fnv1a;
use diwan_wire_samples::{Batch, Delta, DropReason, Drops, METRIC_NAME, Sample, Series, key};
use serde::{Deserialize, Serialize};
use tokio::task::{JoinSet, spawn_blocking};

use crate::Metrics;
use crate::ingest::unavailable_error;
use crate::peers::PeerRequest;
use crate::service::now_ms;

/// Number of requests after which the hash of one may be forgotten.
const REMEMBERED_REQUESTS: usize = 50_000;
/// The period in which the owner looks for a newer total. A node's own total is at most this old.
const TOTAL_AGE_MS_MAX: i64 = 130 * 60_000;
/// A delta that starts within this time after a total directly continues it.
const CONTIGUOUS_MS_MAX: i64 = 1_000;
/// The period that a delta without a start is assumed to cover. Senders report at least once a minute.
const ASSUMED_PERIOD_MS: i64 = 90_000;

/// The time for which an owner may store a request. It is shorter than the timeout after which the
/// next owner gets the request, so a node that was paused does not add the deltas again.
const REQUEST_LIFETIME_MS: i64 = 4_000;

/// The label with the name of a node that has added deltas while it was cut off.
const PARTITION_LABEL: &str = "diwan_partition";

/// The hashes of the recent requests, by which a retry differs from a second sender that reports
/// for the same time.
#[derive(Default)]
pub(crate) struct RecentRequests {
    current: HashSet<u64>,
    previous: HashSet<u64>,
}

impl RecentRequests {
    /// Adds a hash, and returns whether it is new.
    fn insert(&mut self, hash: u64) -> bool {
        if self.current.len() >= REMEMBERED_REQUESTS {
            self.previous = std::mem::take(&mut self.current);
        }
        self.current.insert(hash) && !self.previous.contains(&hash)
    }
}

/// A sample in a message: its time and the bits of its value. JSON has no NaN.
pub(crate) type WireSample = (i64, u64);

pub(crate) fn to_wire_sample(sample: &Sample) -> WireSample {
    (sample.time_ms, sample.value.to_bits())
}

fn from_wire_sample((time_ms, bits): WireSample) -> Sample {
    let value = f64::from_bits(bits);
    Sample { time_ms, value }
}

/// A series in a request to the owner of its sender.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct WireSeries {
    key: String,
    samples: Vec<WireSample>,
    exemplars: Vec<(String, WireSample)>,
    /// The fields `start_ms` and `is_new` of a delta.
    delta: Option<(Option<i64>, bool)>,
}

impl From<Series<'_>> for WireSeries {
    fn from(series: Series<'_>) -> Self {
        let exemplars = series.exemplars.iter();
        Self {
            key: series.key.to_owned(),
            samples: series.samples.iter().map(to_wire_sample).collect(),
            exemplars: exemplars
                .map(|exemplar| (exemplar.labels.clone(), to_wire_sample(&exemplar.sample)))
                .collect(),
            delta: series.delta.map(|delta| (delta.start_ms, delta.is_new)),
        }
    }
}

fn batch_from_wire(all_series: Vec<WireSeries>) -> Batch {
    let mut batch = Batch::default();
    for series in all_series {
        batch.start_key(&series.key);
        batch.set_delta(series.delta.map(|(start_ms, is_new)| Delta {
            start_ms,
            previous: None,
            is_new,
        }));
        for sample in series.samples {
            batch.push(from_wire_sample(sample));
        }
        for (labels, sample) in series.exemplars {
            batch.push_exemplar(
                &mut Vec::from_iter(key::labels(&labels)),
                from_wire_sample(sample),
            );
        }
    }
    batch
}

/// The owner's response.
#[derive(Serialize, Deserialize)]
pub(crate) enum OwnerResponse {
    /// The numbers of dropped samples in the order of [`DropReason::ALL`], and the first reason.
    Stored(Vec<u64>, String),
    Unavailable(String),
}

/// The `job` and `instance` of a sender.
type Sender = [String; 2];

fn sender_of(series_key: &str) -> Sender {
    ["job", "instance"].map(|name| key::label(series_key, name).to_owned())
}

fn split_by_sender(batch: &Batch) -> BTreeMap<Sender, Batch> {
    let mut parts = BTreeMap::<Sender, Batch>::new();
    for series in batch.series() {
        parts
            .entry(sender_of(series.key))
            .or_default()
            .push_series(series);
    }
    parts
}

/// Returns a hash of the deltas. SOFALookout's client can repeat them next to newer gauges.
fn content_hash(batch: &Batch) -> u64 {
    let mut hasher = DefaultHasher::new();
    for series in batch.series().filter(|series| series.delta.is_some()) {
        (series.key, series.delta.map(|delta| delta.start_ms)).hash(&mut hasher);
        for sample in series.samples {
            to_wire_sample(sample).hash(&mut hasher);
        }
    }
    hasher.finish()
}

/// Moves the deltas to series that only `node` adds to. If both sides of a partition continued the
/// same total, their interleaved samples would look like counter resets.
fn into_own_series(batch: &Batch, node: &str) -> Batch {
    let mut moved = Batch::default();
    let mut own_key = String::new();
    for mut series in batch.series() {
        if series.delta.is_some() {
            let mut labels =
                Vec::from_iter(key::labels(series.key).chain([(PARTITION_LABEL, node)]));
            own_key.clear();
            if key::encode(&mut labels, &mut own_key).is_ok() {
                series.key = &own_key;
            }
        }
        moved.push_series(series);
    }
    moved
}

/// Returns the matchers of the series that may hold the totals of a sender's batch.
fn total_matchers(batch: &Batch) -> Vec<Matcher> {
    let deltas = || batch.series().filter(|series| series.delta.is_some());
    let [job, instance] = deltas()
        .next()
        .map(|series| sender_of(series.key))
        .unwrap_or_default();
    let mut matchers = vec![
        Matcher::new("job", Operator::Equal, &job),
        Matcher::new("instance", Operator::Equal, &instance),
    ];

    // Without an instance, the other matchers could select most of the store.
    if instance.is_empty() {
        let names = deltas().map(|series| regex::escape(key::label(series.key, METRIC_NAME)));
        let names = Vec::from_iter(HashSet::<String>::from_iter(names));
        matchers.push(Matcher::new(
            METRIC_NAME,
            Operator::Matches,
            &names.join("|"),
        ));
    }
    matchers.into_iter().flatten().collect()
}

/// The newest totals of a sender's series.
#[derive(Default)]
struct KnownTotals {
    by_key: BTreeMap<String, Sample>,
    /// Whether a node has not responded. It may have newer totals.
    is_incomplete: bool,
}

/// Makes each delta that does not directly continue a known total start a new one at zero.
///
/// A node that does not respond may have added the deltas in between, or even this one. Any older
/// total after that node's would look like a counter reset, and its whole value like an increase.
fn restart_interrupted_totals(batch: &Batch, totals: &mut BTreeMap<String, Sample>) -> Batch {
    let mut restarted = Batch::default();
    for series in batch.series() {
        let (Some(delta), Some(first)) = (series.delta, series.samples.first()) else {
            restarted.push_series(series);
            continue;
        };

        let assumed_start_ms = first.time_ms.saturating_sub(ASSUMED_PERIOD_MS);
        let start_ms = delta.start_ms.unwrap_or(assumed_start_ms);
        let total = totals.get_mut(series.key);
        if first.is_stale()
            || total
                .as_ref()
                .is_some_and(|total| start_ms <= total.time_ms + CONTIGUOUS_MS_MAX)
        {
            restarted.push_series(series);
            continue;
        }

        if let Some(total) = total {
            total.time_ms += 1;
            total.value = STALE_MARKER;
        }

        // The zero and the new total follow the time at which the missing node may have a sample.
        let mut samples = series.samples.to_vec();
        samples[0].time_ms = first.time_ms.saturating_add(2);
        restarted.push_series(Series {
            samples: &samples,
            delta: Some(&Delta {
                start_ms: Some(first.time_ms),
                ..*delta
            }),
            ..series
        });
    }
    restarted
}

impl Metrics {
    /// Stores a batch that has deltas. All series of a sender go to its owner, so that the other
    /// nodes have nothing to return when the owner asks them for newer totals.
    pub(crate) async fn store_at_owners(&self, mut batch: Batch) -> Result<Drops, SamplesError> {
        let mut invalid_samples = Batch::default();
        invalid_samples.drops = std::mem::take(&mut batch.drops);
        let parts = spawn_blocking(move || split_by_sender(&batch));

        let mut stores = JoinSet::new();
        for (sender, part) in parts.await.map_err(unavailable_error)? {
            let metrics = self.clone();
            stores.spawn(async move { metrics.store_at_owner(&sender, part).await });
        }

        // The store counts the samples that the decoder has dropped.
        let mut drops = Drops::default();
        if invalid_samples.drops.total() > 0 {
            let counted = self.store.append(invalid_samples, now_ms()).await;
            drops = counted.map_err(unavailable_error)?;
        }
        for result in stores.join_all().await {
            drops.merge(&result?);
        }
        Ok(drops)
    }

    /// Returns the other nodes that precede this one as the owner of a sender.
    fn preferred_owners(&self, sender: &Sender) -> Vec<String> {
        let rank = |node: &str| {
            let hash = fnv1a(
                [node, &sender[0], &sender[1]]
                    .into_iter()
                    .flat_map(str::bytes),
            );
            // The high bits of FNV hardly depend on the last bytes.
            (!self.peers.is_voter(node), hash.swap_bytes())
        };

        let mut nodes = self.peers.others.borrow().clone();
        if self.store.is_writable() {
            nodes.retain(|node| rank(node) < rank(&self.peers.own_name));
        }
        nodes.sort_by_key(|node| rank(node));
        nodes
    }

    async fn store_at_owner(&self, sender: &Sender, batch: Batch) -> Result<Drops, SamplesError> {
        let batch = Arc::new(batch);
        for node in self.preferred_owners(sender) {
            let source = batch.clone();
            let encode = move || {
                let series = source.series().map(WireSeries::from).collect();
                PeerRequest::Deltas {
                    series,
                    deadline_ms: now_ms() + REQUEST_LIFETIME_MS,
                }
                .encode()
            };
            let request = spawn_blocking(encode).await.map_err(unavailable_error)?;

            let response = self.peers.caller.request(&node, request).await;
            match response
                .ok()
                .and_then(|body| serde_json::from_slice(&body).ok())
            {
                Some(OwnerResponse::Stored(counts, first_reason)) => {
                    let mut drops = Drops::default();
                    for ((reason, _), count) in DropReason::ALL.into_iter().zip(counts) {
                        drops.add(reason, count as usize, || first_reason.clone());
                    }
                    return Ok(drops);
                }
                Some(OwnerResponse::Unavailable(reason)) => {
                    tracing::debug!(
                        node,
                        reason,
                        "the owner of a sender cannot store its deltas"
                    );
                }
                None => {}
            }
        }
        self.store_as_owner(Arc::unwrap_or_clone(batch), i64::MAX)
            .await
    }

    /// Handles [`PeerRequest::Deltas`].
    pub(crate) async fn store_for_peer(
        &self,
        series: Vec<WireSeries>,
        deadline_ms: i64,
    ) -> OwnerResponse {
        if !self.store.is_writable() {
            return OwnerResponse::Unavailable("its disk hangs or fails".to_owned());
        }

        match self
            .store_as_owner(batch_from_wire(series), deadline_ms)
            .await
        {
            Ok(drops) => {
                let counts = DropReason::ALL.map(|(reason, _)| drops.count(reason));
                OwnerResponse::Stored(counts.into(), drops.first_reason().to_owned())
            }
            Err(error) => OwnerResponse::Unavailable(error.to_string()),
        }
    }

    /// Returns the newest totals of a sender's series, if the writer may not have them. Returns
    /// `None` if this node is cut off.
    async fn newest_totals(&self, batch: &Batch) -> Option<KnownTotals> {
        let mut totals = KnownTotals::default();
        let other_nodes = self.peers.others.borrow().len();

        // A delta from before this process may be a repetition, and its total only in a block.
        let recovered_until_ms = self.store.recovered_until_ms();
        let may_be_repeated = batch.series().any(|series| {
            let first = series.samples.first();
            series.delta.is_some() && first.is_some_and(|it| it.time_ms <= recovered_until_ms)
        });
        if other_nodes == 0 && !may_be_repeated || !batch.has_deltas() {
            return Some(totals);
        }

        let range_ms = now_ms() - TOTAL_AGE_MS_MAX..=now_ms() + FUTURE_MS_MAX;
        let selection = Selection::new(&total_matchers(batch), range_ms);
        let request = PeerRequest::LastSamples((&selection).into());
        let mut responses: Vec<Vec<(String, WireSample)>> = self.gather_from_others(&request).await;
        totals.is_incomplete = responses.len() < other_nodes;
        if totals.is_incomplete && !self.has_majority_since(Instant::now()).await {
            return None;
        }

        // This node's own total can be newer although it is no longer in the head.
        let is_shared = totals.is_incomplete || responses.iter().any(|it| !it.is_empty());
        if is_shared || may_be_repeated {
            let own = self.respond_from_store(request).await;
            responses.extend(own.and_then(|body| serde_json::from_slice(&body).ok()));
        }

        for (key, sample) in responses.into_iter().flatten() {
            let sample = from_wire_sample(sample);
            let newest = totals.by_key.entry(key).or_insert(sample);
            if sample.time_ms > newest.time_ms {
                *newest = sample;
            }
        }

        // The writer has the later totals, and can tell a repetition of those from a second sender.
        if !is_shared {
            let is_recovered = |total: &Sample| total.time_ms <= recovered_until_ms;
            totals.by_key.retain(|_, total| is_recovered(total));
        }
        Some(totals)
    }

    async fn store_as_owner(
        &self,
        mut batch: Batch,
        deadline_ms: i64,
    ) -> Result<Drops, SamplesError> {
        let totals = self.newest_totals(&batch).await;
        if now_ms() > deadline_ms {
            return Err(unavailable_error("the request has expired"));
        }

        let hash = content_hash(&batch);
        let mut totals = totals.unwrap_or_else(|| {
            batch = into_own_series(&batch, &self.peers.own_name);
            KnownTotals::default()
        });
        if totals.is_incomplete {
            batch = restart_interrupted_totals(&batch, &mut totals.by_key);
        }

        let is_new = self.recent_deltas.lock().insert(hash);
        batch.update_deltas(|key, delta| {
            delta.is_new |= is_new;
            delta.previous = totals.by_key.get(key).copied();
        });

        let result = self.store.append(batch, now_ms()).await;
        if is_new && matches!(result, Err(StoreError::Busy)) {
            // Nothing was stored, so the retry is not a repetition.
            self.recent_deltas.lock().current.remove(&hash);
        }
        result.map_err(unavailable_error)
    }
}

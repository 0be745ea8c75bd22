//! Rate, error and duration metrics of calls, computed from the record that guards and spans also
//! use. Names and labels follow SOFALookout where it defines them. Source:
//! sofastack/sofa-rpc:metrics/metrics-lookout/.../RpcLookout.java, RpcLookoutId.java

use std::time::Duration;

use diwan_core_call::{Outcome, Record};

use crate::{Counter, Histogram, Labels, Meter, Timer};

/// The component at which calls are measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The client side of a SOFARPC call.
    Consumer,
    /// The server side of a SOFARPC call.
    Provider,
    /// The mesh proxy between client and server.
    Mesh,
    /// Global transactions that the application begins.
    Transaction,
}

impl Side {
    /// Returns the prefix of this side's metric names.
    fn metric_prefix(self) -> &'static str {
        match self {
            Self::Consumer => "rpc.consumer.service.stats",
            Self::Provider => "rpc.provider.service.stats",
            Self::Mesh => "mesh.service.stats",
            Self::Transaction => "tx.service.stats",
        }
    }

    /// Returns the name of the duration metric, which carries the trace exemplars.
    fn duration_metric_name(self) -> String {
        format!("{}.total_time", self.metric_prefix())
    }
}

/// Bucket bounds for message sizes, from 256 bytes to 16 MiB.
const SIZE_BOUNDS: [u64; 9] = [
    256,
    1 << 10,
    4 << 10,
    16 << 10,
    64 << 10,
    256 << 10,
    1 << 20,
    4 << 20,
    16 << 20,
];

/// Counts the calls of one method. Cheap to clone.
#[derive(Clone, Debug)]
pub struct CallMeter {
    times: Timer,
    failures: Counter,
    rejections: Counter,
    rpc: Option<RpcMeter>,
}

/// SOFALookout's additional metrics for SOFARPC calls.
#[derive(Clone, Debug)]
struct RpcMeter {
    calls: Counter,
    failure_times: Timer,
    /// Request and response sizes. Only consumers record them.
    sizes: Option<[Histogram; 2]>,
}

impl CallMeter {
    /// Creates the call metrics of a method in the global meter.
    pub fn new(side: Side, service: &str, method: &str) -> Self {
        Self::of(Meter::global(), side, service, method)
    }

    /// Creates the call metrics of a method in `meter`.
    pub fn of(meter: &Meter, side: Side, service: &str, method: &str) -> Self {
        Self::with_labels(meter, side, &[("service", service), ("method", method)])
    }

    /// Creates the metrics of a SOFARPC method, including all of SOFALookout's. `peer` is the
    /// remote application, if known.
    pub fn rpc(meter: &Meter, side: Side, service: &str, method: &str, peer: &str) -> Self {
        let base_labels = [
            ("service", service),
            ("method", method),
            ("protocol", "bolt"),
        ];
        let [service, method, protocol] = base_labels;
        let labels: &[(&str, &str)] = match side {
            Side::Consumer => &[
                service,
                method,
                protocol,
                ("target_app", peer),
                ("invoke_type", "sync"),
            ],
            _ => &[service, method, protocol, ("caller_app", peer)],
        };

        let name = |suffix| format!("{}.{suffix}", side.metric_prefix());
        let size = |suffix, help| meter.histogram(&name(suffix), help, labels, &SIZE_BOUNDS);
        let sizes = (side == Side::Consumer).then(|| {
            [
                size("request_size", "Size of requests in bytes"),
                size("response_size", "Size of responses in bytes"),
            ]
        });

        Self {
            rpc: Some(RpcMeter {
                calls: meter.counter(&name("total_count"), "Calls", labels),
                failure_times: meter.timer(&name("fail_time"), "Duration of failed calls", labels),
                sizes,
            }),
            ..Self::with_labels(meter, side, labels)
        }
    }

    fn with_labels(meter: &Meter, side: Side, labels: Labels<'_>) -> Self {
        let name = |suffix| format!("{}.{suffix}", side.metric_prefix());
        Self {
            times: meter.timer(
                &side.duration_metric_name(),
                "Duration of executed calls",
                labels,
            ),
            failures: meter.counter(
                &name("fail_count"),
                "Number of executed calls that failed",
                labels,
            ),
            rejections: meter.counter(
                &name("refuse_count"),
                "Number of calls blocked by a rate limit or a circuit breaker",
                labels,
            ),
            rpc: None,
        }
    }

    /// Counts a call that has ended.
    #[inline]
    pub fn record(&self, record: &Record) {
        if let Some(rpc) = &self.rpc {
            rpc.calls.add(1);
            if record.outcome == Outcome::Failed {
                rpc.failure_times.observe(record.took());
            }
        }

        match record.outcome {
            Outcome::Refused => return self.rejections.add(1),
            Outcome::Failed => self.failures.add(1),
            Outcome::Done => {}
        }
        self.times.observe(record.took());
    }

    /// Records the sizes of a request and its response. A size of 0 is not recorded.
    #[inline]
    pub fn sizes(&self, request_bytes: usize, response_bytes: usize) {
        let sizes = self.rpc.as_ref().and_then(|rpc| rpc.sizes.as_ref());
        let Some([requests, responses]) = sizes else {
            return;
        };
        for (sizes, bytes) in [(requests, request_bytes), (responses, response_bytes)] {
            if bytes > 0 {
                sizes.observe(bytes as u64);
            }
        }
    }

    /// Attaches a kept trace as an exemplar to the duration bucket for `duration`.
    pub fn exemplar(&self, duration: Duration, trace: &str) {
        self.times.exemplar(duration, trace);
    }

    /// Attaches an exemplar to the matching duration metric in the global meter. Does nothing if
    /// there is no such metric.
    pub fn show(
        side: Side,
        [service, method]: [&str; 2],
        peer: &str,
        duration: Duration,
        trace: &str,
    ) {
        let base_labels = [("service", service), ("method", method)];
        let [first, second] = base_labels;
        let peer_labels = [first, second, ("protocol", "bolt"), ("caller_app", peer)];
        let name = side.duration_metric_name();
        let find = |labels| Meter::global().find_timer(&name, labels);
        if let Some(times) = find(&peer_labels).or_else(|| find(&base_labels)) {
            times.exemplar(duration, trace);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Format;

    fn record_each_outcome(calls: &CallMeter) {
        for outcome in [Outcome::Done, Outcome::Failed, Outcome::Refused] {
            calls.record(&Record {
                began_ns: 1_000_000,
                ended_ns: 3_000_000,
                outcome,
            });
        }
    }

    #[test]
    fn each_outcome_is_counted() {
        let meter = Meter::default();
        record_each_outcome(&CallMeter::of(&meter, Side::Mesh, "x.Teller:1.0", "pay"));

        let text = meter.text(Format::Text, &[]);
        let labels = "{service=\"x.Teller:1.0\",method=\"pay\"}";
        for (line, count) in [
            ("total_time_seconds_count", 2),
            ("fail_count_total", 1),
            ("refuse_count_total", 1),
        ] {
            let line = format!("mesh_service_stats_{line}{labels} {count}\n");
            assert!(text.contains(&line), "{line}{text}");
        }
    }

    #[test]
    fn sofarpc_metrics_use_sofalookout_names_and_labels() {
        let meter = Meter::default();
        let consumer = CallMeter::rpc(&meter, Side::Consumer, "x.Teller:1.0", "pay", "bank");
        let provider = CallMeter::rpc(&meter, Side::Provider, "x.Teller:1.0", "pay", "shop");
        [&consumer, &provider]
            .into_iter()
            .for_each(record_each_outcome);
        consumer.sizes(819, 0);

        let text = meter.text(Format::Text, &[]);
        let base_labels = "{service=\"x.Teller:1.0\",method=\"pay\",protocol=\"bolt\"";
        let target = format!("{base_labels},target_app=\"bank\",invoke_type=\"sync\"}}");
        let caller = format!("{base_labels},caller_app=\"shop\"}}");

        for (name, labels, count) in [
            ("consumer_service_stats_total_count_total", &target, 3),
            (
                "consumer_service_stats_total_time_seconds_count",
                &target,
                2,
            ),
            ("consumer_service_stats_fail_count_total", &target, 1),
            ("consumer_service_stats_fail_time_seconds_count", &target, 1),
            ("consumer_service_stats_request_size_count", &target, 1),
            ("consumer_service_stats_response_size_count", &target, 0),
            ("provider_service_stats_total_count_total", &caller, 3),
            ("provider_service_stats_fail_time_seconds_count", &caller, 1),
        ] {
            let line = format!("rpc_{name}{labels} {count}\n");
            assert!(text.contains(&line), "{line}{text}");
        }
    }

    #[test]
    fn exemplar_is_attached_only_to_the_matching_series() {
        let meter = Meter::global();
        let duration = Duration::from_millis(2);
        let [shop, bank] = ["shop", "bank"]
            .map(|caller| CallMeter::rpc(meter, Side::Provider, "x.Shown:1.0", "pay", caller));
        [&shop, &bank].into_iter().for_each(record_each_outcome);

        for (method, caller) in [("pay", "bank"), ("pay", "nobody"), ("unknown", "bank")] {
            let names = ["x.Shown:1.0", method];
            CallMeter::show(
                Side::Provider,
                names,
                caller,
                duration,
                &format!("{method}-{caller}"),
            );
        }

        let text = meter.text(Format::OpenMetrics, &[]);
        let exemplars = text.lines().filter(|line| line.contains("x.Shown"));
        let exemplars: Vec<&str> = exemplars
            .filter_map(|line| line.split("trace_id=\"").nth(1))
            .collect();
        assert_eq!(exemplars.len(), 1, "{text}");
        assert!(!text.contains("unknown-bank"), "{text}");
    }
}

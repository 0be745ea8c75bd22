//! Load generator for a metrics store. It sends the scrapes of a fleet of Java services by remote
//! write 1.0, as fast as the server accepts them. The same arguments produce the same samples.
//!
//! ```text
//! sampleload --end-ms TIME [--address 127.0.0.1:9090] [--series 100000] [--scrapes 260]
//! ```

use std::process::ExitCode;
use std::{io, thread};

use clap::Parser;
use diwan_load::http::Connection;

const INTERVAL_MS: u64 = 15_000;
const JOBS: usize = 20;
const HEADERS: &str = "Content-Type: application/x-protobuf\r\nContent-Encoding: snappy\r\n\
    X-Prometheus-Remote-Write-Version: 0.1.0\r\n";

#[derive(Parser)]
struct Arguments {
    /// Address that accepts `/api/v1/write`
    #[arg(long, default_value = "127.0.0.1:9090")]
    address: String,
    /// Number of series; each instance has 500
    #[arg(long, default_value_t = 100_000)]
    series: usize,
    /// Samples per series, at intervals of 15 s
    #[arg(long, default_value_t = 260)]
    scrapes: u64,
    /// End of the last interval, in milliseconds since the epoch
    #[arg(long)]
    end_ms: u64,
    /// Samples per request; the default is that of Prometheus 3
    #[arg(long, default_value_t = 2_000)]
    batch: usize,
    #[arg(long, default_value_t = 4)]
    connections: usize,
}

/// The way in which a value changes between two scrapes.
#[derive(Clone, Copy)]
enum ValueModel {
    /// An integer counter, with its average increase.
    Count(f64),
    /// A counter of seconds with the resolution of nanoseconds, with its average number of events.
    Seconds(f64),
    /// An integer gauge that grows and sometimes falls back, like the size of a heap.
    Bytes,
    /// A gauge between 0 and 1 that uses all digits.
    Ratio,
    Constant,
}

struct Series {
    /// The encoded `labels` fields of a `TimeSeries`.
    labels: Vec<u8>,
    instance: u64,
    kind: ValueModel,
    /// The value. For `ValueModel::Seconds`, its unit is the nanosecond.
    value: f64,
    seed: u64,
}

/// SplitMix64's output function.
fn split_mix64(number: u64) -> u64 {
    let number = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

fn write_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Appends a length-delimited protobuf field whose content consists of `parts`.
fn write_bytes_field(out: &mut Vec<u8>, number: u8, parts: &[&[u8]]) {
    out.push(number << 3 | 2);
    write_varint(out, parts.iter().map(|part| part.len() as u64).sum());
    parts.iter().for_each(|part| out.extend_from_slice(part));
}

/// Returns the name, the labels and the kind of one of the 500 series of an instance.
fn describe_metric(index: usize) -> (String, Vec<(&'static str, String)>, ValueModel) {
    // Each of the 25 routes combines one of five resources with one of five suffixes.
    let uri = |number: usize| {
        let resource = ["orders", "customers", "payments", "products", "carts"][number % 5];
        let suffix = ["", "/{id}", "/{id}/items", "/search", "/{id}/history"][number / 5];
        format!("/api/v1/{resource}{suffix}")
    };
    // A few routes have most of the traffic, and errors are rare.
    let traffic = |route: usize| 600.0 / (route + 1).pow(2) as f64;

    let (name, labels, kind) = match index {
        // A timer for each of 25 routes and 4 statuses: 100 counts, and then 100 sums.
        0..200 => {
            let (status, outcome, share) = [
                ("200", "SUCCESS", 1.0),
                ("201", "SUCCESS", 0.2),
                ("404", "CLIENT_ERROR", 0.02),
                ("500", "SERVER_ERROR", 0.002),
            ][index % 4];
            let route = index % 100 / 4;
            let labels = vec![
                ("method", if index % 4 == 1 { "POST" } else { "GET" }.into()),
                ("outcome", outcome.into()),
                ("status", status.into()),
                ("uri", uri(route)),
            ];
            let events = traffic(route) * share;
            match index {
                0..100 => (
                    "http_server_requests_seconds_count",
                    labels,
                    ValueModel::Count(events),
                ),
                _ => (
                    "http_server_requests_seconds_sum",
                    labels,
                    ValueModel::Seconds(events),
                ),
            }
        }
        // A histogram with 15 buckets for each of 10 routes.
        200..350 => {
            let route = (index - 200) / 15;
            let bucket = (index - 200) % 15;
            let bound = match bucket {
                14 => "+Inf".to_owned(),
                _ => (f64::from(1 << bucket) / 1000.0).to_string(),
            };
            let events = traffic(route) * (bucket as f64 / 8.0).min(1.0);
            let labels = vec![("le", bound), ("uri", uri(route))];
            (
                "http_client_requests_seconds_bucket",
                labels,
                ValueModel::Count(events),
            )
        }
        // The remaining 150 series are gauges of pools.
        _ => {
            let (name, kind) = match index {
                350..400 => ("used_bytes", ValueModel::Bytes),
                400..425 => ("usage_ratio", ValueModel::Ratio),
                _ => ("limit", ValueModel::Constant),
            };
            let part = ["jvm_memory", "jvm_buffer", "executor", "cache", "hikaricp"][index % 5];
            let labels = vec![("pool", format!("pool-{}", index / 5 % 15))];
            return (format!("{part}_{name}"), labels, kind);
        }
    };

    (name.to_owned(), labels, kind)
}

impl Series {
    /// Creates the series `number`. Each simulated instance has 500 consecutive series.
    fn new(number: usize) -> Self {
        let instance = number / 500;
        let seed = split_mix64(number as u64);
        let (name, mut pairs, kind) = describe_metric(number % 500);
        let job = format!("shop-service-{:02}", instance % JOBS);
        let pod_hash = split_mix64(instance as u64);

        pairs.extend([
            ("__name__", name),
            ("cluster", "prod-east-1".to_owned()),
            ("instance", format!("app-{instance:04}.shop.example:8080")),
            ("namespace", format!("team-{}", instance % 5)),
            (
                "pod",
                format!("{job}-{:09x}-{:05x}", pod_hash >> 28, pod_hash & 0xfffff),
            ),
            ("job", job),
        ]);
        pairs.sort();

        // Encode the labels as in Prometheus remote write: field 1 of a `TimeSeries` is a `Label`,
        // whose fields 1 and 2 are the name and the value.
        let mut labels = Vec::new();
        for (name, value) in pairs {
            let mut label = Vec::new();
            write_bytes_field(&mut label, 1, &[name.as_bytes()]);
            write_bytes_field(&mut label, 2, &[value.as_bytes()]);
            write_bytes_field(&mut labels, 1, &[&label]);
        }

        // Counters start as if the instance had already been running. A timed event takes 20 ms
        // (2e7 ns) on average.
        let past_scrapes = (1_000 + pod_hash % 20_000) as f64;
        let value = match kind {
            ValueModel::Count(events) => (events * past_scrapes).floor(),
            ValueModel::Seconds(events) => (events * past_scrapes * 2e7).floor(),
            ValueModel::Bytes | ValueModel::Ratio | ValueModel::Constant => {
                (1_u64 << (seed % 30)) as f64
            }
        };

        let instance = instance as u64;
        Self {
            labels,
            instance,
            kind,
            value,
            seed,
        }
    }

    /// Returns a number between 0 and 1.
    fn next_fraction(&mut self) -> f64 {
        self.seed = split_mix64(self.seed);
        (self.seed >> 11) as f64 / (1_u64 << 53) as f64
    }

    /// Returns a number of events that is roughly Poisson-distributed.
    fn random_event_count(&mut self, average: f64) -> f64 {
        let spread = (3.0 * average).sqrt().min(average);
        (average + spread * (2.0 * self.next_fraction() - 1.0) + self.next_fraction()).floor()
    }

    fn next_value(&mut self) -> f64 {
        match self.kind {
            ValueModel::Count(average) => self.value += self.random_event_count(average),
            ValueModel::Seconds(average) => {
                self.value +=
                    (self.random_event_count(average) * (0.5 + self.next_fraction()) * 2e7).floor();
                return self.value / 1e9;
            }
            ValueModel::Bytes => match self.next_fraction() {
                ..0.05 => self.value = (self.value / 32.0).floor() * 8.0,
                growth => self.value += (growth * 100_000.0).floor() * 8.0,
            },
            ValueModel::Ratio => self.value = 0.2 + self.next_fraction() / 10.0,
            ValueModel::Constant => {}
        }
        self.value
    }

    /// Each instance is scraped at its own offset, and one scrape in ten is up to 20 ms late.
    fn time_ms(&self, interval_start_ms: u64, scrape: u64) -> u64 {
        let chance = split_mix64(self.instance << 32 | scrape) % 200;
        let delay_ms = if chance < 20 { chance + 1 } else { 0 };
        interval_start_ms + split_mix64(self.instance) % (INTERVAL_MS - 20) + delay_ms
    }
}

/// A connection with its share of the series, like a shard of Prometheus' remote write.
struct Shard {
    connection: Connection,
    series: Vec<Series>,
    request: Vec<u8>,
}

impl Shard {
    fn send_scrape(&mut self, arguments: &Arguments, scrape: u64) -> io::Result<()> {
        let start_ms = arguments.end_ms - (arguments.scrapes - scrape) * INTERVAL_MS;
        let mut sample = Vec::new();
        let mut snappy = snap::raw::Encoder::new();
        for batch in self.series.chunks_mut(arguments.batch) {
            self.request.clear();
            for series in batch {
                sample.clear();
                sample.push(1 << 3 | 1);
                sample.extend(series.next_value().to_le_bytes());
                sample.push(2 << 3);
                write_varint(&mut sample, series.time_ms(start_ms, scrape));
                let header = [2 << 3 | 2, sample.len() as u8];
                write_bytes_field(&mut self.request, 1, &[&series.labels, &header, &sample]);
            }

            let body = snappy.compress_vec(&self.request)?;
            self.connection.send("POST /api/v1/write", HEADERS, &body)?;
        }
        Ok(())
    }
}

fn send_all_scrapes(arguments: &Arguments) -> io::Result<()> {
    let open_shard = |first: usize| {
        let numbers = (first..arguments.series).step_by(arguments.connections);
        Ok(Shard {
            connection: Connection::open(&arguments.address)?,
            series: numbers.map(Series::new).collect(),
            request: Vec::new(),
        })
    };

    let mut shards = (0..arguments.connections)
        .map(open_shard)
        .collect::<io::Result<Vec<_>>>()?;
    // The shards stay within one interval of each other, as they do in real time.
    (0..arguments.scrapes).try_for_each(|scrape| {
        thread::scope(|scope| {
            let senders = shards
                .iter_mut()
                .map(|open_shard| scope.spawn(move || open_shard.send_scrape(arguments, scrape)));
            Vec::from_iter(senders).into_iter().try_for_each(|sender| {
                sender
                    .join()
                    .map_err(|_| io::Error::other("a thread panicked"))?
            })
        })
    })
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    match send_all_scrapes(&arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{}: {error}", arguments.address);
            ExitCode::FAILURE
        }
    }
}

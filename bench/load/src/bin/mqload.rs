//! Load generator for the message queue. It sends batches from several connections over RocketMQ's
//! remoting protocol, and reports messages per second, latency and the node's CPU time.
//!
//! ```text
//! mqload --pid PID [--broker 127.0.0.1:10911] [--bytes 128] [--batch 64] [--connections 4] [--in-flight 8] [--seconds 10]
//! mqload --pid PID --consume --rate 10000      end-to-end latency, with one consumer per queue
//! mqload --pid PID --fill 10000000 --queues 1000
//! mqload --pid PID --topic NAME --replay       reads a topic from its beginning, repeatedly
//! mqload --until-served                        time until a starting node commits a write
//! ```

use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Parser;
use diwan_load::BoxError;
use diwan_load::histogram::Histogram;
use diwan_load::process;
use diwan_wire_rocketmq::codes::{request as code, response};
use diwan_wire_rocketmq::{Command, Decoded, Form, Message, decode};
use hmac::{Hmac, KeyInit as _, Mac as _};
use parking_lot::Mutex;
use sha1::Sha1;

#[derive(Clone, Parser)]
struct Arguments {
    #[arg(long, default_value = "127.0.0.1:10911")]
    broker: String,
    /// Process ID of the node
    #[arg(long, default_value_t = 0)]
    pid: u32,
    /// Size of a message body, in bytes
    #[arg(long, default_value_t = 128)]
    bytes: usize,
    /// Messages per request
    #[arg(long, default_value_t = 64)]
    batch: usize,
    #[arg(long, default_value_t = 4)]
    connections: u32,
    /// Requests in flight per connection
    #[arg(long, default_value_t = 8)]
    in_flight: usize,
    #[arg(long, default_value_t = 8)]
    queues: u32,
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// Total messages per second [default: unlimited]
    #[arg(long)]
    rate: Option<u64>,
    /// Also consume the messages
    #[arg(long)]
    consume: bool,
    /// Name of the topic [default: a new one]
    #[arg(long)]
    topic: Option<String>,
    /// Send nothing, and read the topic from its beginning repeatedly
    #[arg(long, requires = "topic")]
    replay: bool,
    /// Send this many messages and exit
    #[arg(long)]
    fill: Option<u64>,
    /// Wait until the node commits a write, and print the time that took
    #[arg(long)]
    until_served: bool,
    /// Sign every request with the access key `load` and this secret
    #[arg(long)]
    secret: Option<String>,
}

/// Size of the read buffer, in bytes.
const READ_BYTES: usize = 64 << 10;

struct Connection {
    stream: TcpStream,
    input: Vec<u8>,
    key: Option<Hmac<Sha1>>,
}

impl Connection {
    fn open(arguments: &Arguments) -> io::Result<Self> {
        let key = arguments
            .secret
            .as_ref()
            .map(|secret| Hmac::new_from_slice(secret.as_bytes()));
        let stream = TcpStream::connect(&arguments.broker)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(Duration::from_secs(60)))?;
        Ok(Self {
            stream,
            input: Vec::new(),
            key: key.transpose().map_err(io::Error::other)?,
        })
    }

    fn send(
        &mut self,
        code: i32,
        fields: &[(&'static str, String)],
        body: &[u8],
    ) -> io::Result<()> {
        let mut command = Command::request(code, 1);
        command.form = Form::Binary;
        for (name, value) in fields {
            command.fields.add(name, value);
        }

        if let Some(mut mac) = self.key.clone() {
            command.fields.add("AccessKey", "load");

            // The signature covers the field values in the order of their names, and then the body.
            let mut signed: Vec<(&str, &str)> = command.fields.iter().collect();
            signed.sort_unstable();
            signed
                .iter()
                .for_each(|(_, value)| mac.update(value.as_bytes()));
            mac.update(body);
            command
                .fields
                .add("Signature", STANDARD.encode(mac.finalize().into_bytes()));
        }

        let mut frame = Vec::with_capacity(body.len() + 256);
        command.write(body, &mut frame);
        self.stream.write_all(&frame)
    }

    fn frame(&mut self) -> io::Result<(Command, Vec<u8>)> {
        let mut buffer = vec![0; READ_BYTES];
        loop {
            let decoded = decode(&self.input).map_err(io::Error::other)?;
            if let Decoded::Whole {
                command,
                body,
                bytes,
            } = decoded
            {
                let frame = (command, body.to_vec());
                self.input.drain(..bytes);
                return Ok(frame);
            }

            match self.stream.read(&mut buffer)? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                bytes => self.input.extend(&buffer[..bytes]),
            }
        }
    }

    fn request(
        &mut self,
        code: i32,
        fields: &[(&'static str, String)],
    ) -> io::Result<(Command, Vec<u8>)> {
        self.send(code, fields, b"")?;
        self.frame()
    }
}

fn now_ns() -> u64 {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH);
    elapsed.map_or(0, |elapsed| elapsed.as_nanos() as u64)
}

/// State shared by the producer and consumer threads.
struct LoadState {
    arguments: Arguments,
    topic: String,
    should_stop: AtomicBool,
    sent: AtomicU64,
    received: AtomicU64,
    response_times: Mutex<Histogram>,
    delivery_times: Mutex<Histogram>,
}

impl LoadState {
    fn is_over(&self) -> bool {
        let sent = self.sent.load(Relaxed);
        self.should_stop.load(Relaxed) || self.arguments.fill.is_some_and(|fill| sent >= fill)
    }
}

/// Encodes a batch of messages. Each message body starts with the send time.
fn encode_batch(arguments: &Arguments, first_id: u128) -> Vec<u8> {
    let mut out = Vec::with_capacity(arguments.batch * (arguments.bytes + 80));
    for number in (first_id..).take(arguments.batch) {
        let properties = format!("UNIQ_KEY\u{1}{number:032X}\u{2}");
        let mut body = now_ns().to_be_bytes().to_vec();
        body.resize(arguments.bytes.max(8), b'x');

        let bytes = 4 * 5 + body.len() + 2 + properties.len();
        out.extend((bytes as u32).to_be_bytes());
        out.extend([0; 12]);
        out.extend((body.len() as u32).to_be_bytes());
        out.extend(body);
        out.extend((properties.len() as u16).to_be_bytes());
        out.extend(properties.as_bytes());
    }
    out
}

/// Sends batches on connection `number` until the run is over, with up to `--in-flight` requests
/// outstanding, and records their response times.
fn run_producer(shared: &LoadState, number: u32) -> io::Result<()> {
    let arguments = &shared.arguments;
    let mut connection = Connection::open(arguments)?;
    let mut send_times = std::collections::VecDeque::new();
    let mut response_times = Histogram::new();

    // Message IDs are unique across runs and connections.
    let mut next_id = u128::from(now_ns()) << 48 | u128::from(number) << 40;
    let start = Instant::now();
    let mut requests = 0_u64;
    let connections = u64::from(arguments.connections);

    while !shared.is_over() || !send_times.is_empty() {
        while !shared.is_over() && send_times.len() < arguments.in_flight {
            // With a rate limit, each request has a due time. Wait for it only if there is no
            // response to read in the meantime.
            if let Some(rate) = arguments.rate {
                let interval_ns =
                    arguments.batch as u64 * connections * 1_000_000_000 / rate.max(1);
                let due = Duration::from_nanos(requests * interval_ns);
                if due > start.elapsed() {
                    if send_times.is_empty() {
                        thread::sleep(due.saturating_sub(start.elapsed()));
                    } else {
                        break;
                    }
                }
            }

            let queue = (requests * connections + u64::from(number)) % u64::from(arguments.queues);
            let fields = send_header_fields(&shared.topic, queue);

            let body = encode_batch(arguments, next_id);
            connection.send(code::SEND_BATCH_MESSAGE, &fields, &body)?;
            send_times.push_back(Instant::now());
            next_id += arguments.batch as u128;
            requests += 1;
        }

        // Match the next response with the oldest outstanding request.
        let Some(sent_at) = send_times.pop_front() else {
            continue;
        };
        let (reply, _) = connection.frame()?;
        if reply.code != response::SUCCESS {
            let reason = reply.remark.unwrap_or_default();
            return Err(io::Error::other(format!("code {}: {reason}", reply.code)));
        }

        response_times.record(sent_at.elapsed().as_nanos() as u64);
        shared.sent.fetch_add(arguments.batch as u64, Relaxed);
    }

    shared.response_times.lock().merge(&response_times);
    Ok(())
}

/// Returns the fields of RocketMQ's compact send header, whose names are single letters.
fn send_header_fields(topic: &str, queue: u64) -> [(&'static str, String); 10] {
    [
        ("a", "load".to_owned()),                  // producerGroup
        ("b", topic.to_owned()),                   // topic
        ("c", "TBW102".to_owned()),                // defaultTopic
        ("d", "4".to_owned()),                     // defaultTopicQueueNums
        ("e", queue.to_string()),                  // queueId
        ("f", "0".to_owned()),                     // sysFlag
        ("g", (now_ns() / 1_000_000).to_string()), // bornTimestamp
        ("h", "0".to_owned()),                     // flag
        ("i", String::new()),                      // properties
        ("m", "true".to_owned()),                  // batch
    ]
}

/// Pulls from `queue` until the run is stopped, and records the end-to-end latency of each message.
fn run_consumer(shared: &LoadState, queue: u32) -> io::Result<()> {
    let mut connection = Connection::open(&shared.arguments)?;
    let mut offset = "0".to_owned();
    let mut delivery_times = Histogram::new();

    while !shared.should_stop.load(Relaxed) {
        let fields = [
            ("consumerGroup", "load".to_owned()),
            ("topic", shared.topic.clone()),
            ("queueId", queue.to_string()),
            ("queueOffset", offset.clone()),
            ("maxMsgNums", "32".to_owned()),
            // Flag 2 lets the broker hold the request until a message arrives.
            (
                "sysFlag",
                if shared.arguments.replay { "0" } else { "2" }.to_owned(),
            ),
            ("suspendTimeoutMillis", "1000".to_owned()),
        ];

        let (reply, body) = connection.request(code::PULL_MESSAGE, &fields)?;
        let now = now_ns();
        let mut position = 0;
        while position < body.len() {
            let (message, bytes) = Message::read(&body[position..]).map_err(io::Error::other)?;
            // The producer stores the send time in the first 8 bytes of the body.
            if let Some(sent_ns) = message.body.first_chunk::<8>() {
                delivery_times.record(now.saturating_sub(u64::from_be_bytes(*sent_ns)));
            }
            shared.received.fetch_add(1, Relaxed);
            position += bytes;
        }

        // A replay starts over at the end of the queue.
        if shared.arguments.replay && reply.code == response::PULL_NOT_FOUND {
            "0".clone_into(&mut offset);
        } else if let Some(next) = reply.fields.get("nextBeginOffset") {
            next.clone_into(&mut offset);
        }
    }

    shared.delivery_times.lock().merge(&delivery_times);
    Ok(())
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let result = if arguments.until_served {
        measure_time_to_first_write(&arguments)
    } else {
        run_benchmark(arguments)
    };

    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            eprintln!("{reason}");
            ExitCode::FAILURE
        }
    }
}

fn create_topic(arguments: &Arguments, topic: &str) -> io::Result<()> {
    let fields = [
        ("topic", topic.to_owned()),
        ("readQueueNums", arguments.queues.to_string()),
        ("writeQueueNums", arguments.queues.to_string()),
        ("perm", "6".to_owned()),
    ];
    let (created, _) =
        Connection::open(arguments)?.request(code::UPDATE_AND_CREATE_TOPIC, &fields)?;
    match created.code {
        response::SUCCESS => Ok(()),
        _ => Err(io::Error::other(created.remark.unwrap_or_default())),
    }
}

fn measure_time_to_first_write(arguments: &Arguments) -> Result<(), BoxError> {
    let started = Instant::now();
    while started.elapsed() < Duration::from_secs(600) {
        if create_topic(arguments, "restarted").is_ok() {
            println!(
                "first write after {:.0} ms",
                started.elapsed().as_secs_f64() * 1e3
            );
            return Ok(());
        }
        thread::sleep(Duration::from_millis(1));
    }

    Err(format!("timed out waiting for a response from {}", arguments.broker).into())
}

/// Runs the producers and consumers that `arguments` ask for, and prints the results.
fn run_benchmark(arguments: Arguments) -> Result<(), BoxError> {
    let describe_error = |error: io::Error| format!("{}: {error}", arguments.broker);
    let new_topic = || format!("load-{}", std::process::id());
    let topic = arguments.topic.clone().unwrap_or_else(new_topic);
    create_topic(&arguments, &topic).map_err(describe_error)?;

    let shared = Arc::new(LoadState {
        arguments: arguments.clone(),
        topic,
        should_stop: AtomicBool::new(false),
        sent: AtomicU64::new(0),
        received: AtomicU64::new(0),
        response_times: Mutex::new(Histogram::new()),
        delivery_times: Mutex::new(Histogram::new()),
    });

    let mut consumers = Vec::new();
    if arguments.consume || arguments.replay {
        for queue in 0..arguments.queues {
            let shared = shared.clone();
            consumers.push(thread::spawn(move || run_consumer(&shared, queue)));
        }
    }

    let cpu_before_us = process::cpu_us(arguments.pid)?;
    let started = Instant::now();
    let producers: Vec<_> = (0..arguments.connections)
        .filter(|_| !arguments.replay)
        .map(|number| {
            let shared = shared.clone();
            thread::spawn(move || run_producer(&shared, number))
        })
        .collect();

    // With `--fill`, the producers stop by themselves after the last message.
    if arguments.fill.is_none() {
        thread::sleep(Duration::from_secs(arguments.seconds));
        shared.should_stop.store(true, Relaxed);
    }

    let join = |thread: thread::JoinHandle<io::Result<()>>| {
        let result = thread.join().map_err(|_| "a thread panicked".to_owned())?;
        result.map_err(describe_error)
    };
    producers.into_iter().try_for_each(join)?;
    shared.should_stop.store(true, Relaxed);
    let elapsed_s = started.elapsed().as_secs_f64();
    consumers.into_iter().try_for_each(join)?;
    let cpu_us = process::cpu_us(arguments.pid)? - cpu_before_us;

    print_results(&shared, elapsed_s, cpu_us)
}

/// Prints the throughput and latencies of a run, in which the node used `cpu_us` of CPU time.
fn print_results(shared: &LoadState, elapsed_s: f64, cpu_us: u64) -> Result<(), BoxError> {
    let arguments = &shared.arguments;
    if arguments.replay {
        println!(
            "{:.0} messages/s read",
            shared.received.load(Relaxed) as f64 / elapsed_s
        );
        return Ok(());
    }

    let sent = shared.sent.load(Relaxed);
    let quantiles = |histogram: &Mutex<Histogram>| {
        let histogram = histogram.lock();
        [0.5, 0.99].map(|quantile| histogram.quantile_us(quantile) / 1e3)
    };
    let [p50, p99] = quantiles(&shared.response_times);
    println!(
        "{:.0} messages/s of {} B in batches of {}, response time p50 {p50:.2} ms, p99 \
         {p99:.2} ms; {:.2} us of node CPU per message, {:.0} MiB",
        sent as f64 / elapsed_s,
        arguments.bytes,
        arguments.batch,
        cpu_us as f64 / sent.max(1) as f64,
        process::rss_mb(arguments.pid)?
    );

    if arguments.consume {
        let [p50, p99] = quantiles(&shared.delivery_times);
        let received = shared.received.load(Relaxed);
        println!("{received} received, end-to-end latency p50 {p50:.2} ms, p99 {p99:.2} ms");
    }
    Ok(())
}

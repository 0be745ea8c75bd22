//! Load generator for the replicated key-value store, on Diwan or on JRaft. It keeps a fixed number
//! of requests in flight on one connection to the leader, and prints one JSON line per case in the
//! Java client's format.
//!
//! ```text
//! raftload --peers A,B,C [--group kv] [--groups 1] --value-bytes 16 --in-flight 1024,64,1 --warmup 3 --seconds 10 [--reads] [--pids P,Q,R]
//! ```

use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use clap::Parser;
use diwan_load::BoxError;
use diwan_load::process;
use diwan_wire_bolt::{Decoded, FrameWriter, Head, Kind, decode};
use diwan_wire_hash::fnv1a;
use diwan_wire_jraft::{GetLeaderRequest, Message};

#[derive(Parser)]
struct Arguments {
    /// Addresses of the members, each as `ip:port`.
    #[arg(long, value_delimiter = ',')]
    peers: Vec<String>,
    #[arg(long, default_value = "kv")]
    group: String,
    /// Number of Raft groups that the keys are sharded over. The client connects to every node that
    /// leads a group.
    #[arg(long, default_value_t = 1)]
    groups: usize,
    #[arg(long, default_value_t = 16)]
    value_bytes: usize,
    /// Numbers of requests in flight. Each number is measured separately.
    #[arg(long, value_delimiter = ',', default_value = "1024,64,1")]
    in_flight: Vec<usize>,
    #[arg(long, default_value_t = 3.0)]
    warmup: f64,
    #[arg(long, default_value_t = 10.0)]
    seconds: f64,
    /// Send linearizable gets instead of puts.
    #[arg(long)]
    reads: bool,
    /// Process IDs of the members, for reporting CPU time and memory usage.
    #[arg(long, value_delimiter = ',')]
    pids: Vec<u32>,
}

const KEYS: u64 = 10_000;

/// Runs a warm-up and a measurement for each value of `--in-flight`, and prints a JSON line for
/// each.
fn main() -> Result<(), BoxError> {
    let arguments = Arguments::parse();
    let mut lanes = connect_to_leaders(&arguments)?;

    // Every key is written once, so that reads find a value.
    run_on_all_leaders(&mut lanes, &arguments, 64, false, StopCondition::AllKeys)?;

    for in_flight in &arguments.in_flight {
        let stop_condition =
            |seconds: f64| StopCondition::Time(Instant::now() + Duration::from_secs_f64(seconds));
        let reads = arguments.reads;
        run_on_all_leaders(
            &mut lanes,
            &arguments,
            *in_flight,
            reads,
            stop_condition(arguments.warmup),
        )?;

        let cpu_before_us = total_cpu_us(&arguments.pids)?;
        let started = Instant::now();
        let mut latencies = run_on_all_leaders(
            &mut lanes,
            &arguments,
            *in_flight,
            reads,
            stop_condition(arguments.seconds),
        )?;

        let seconds = started.elapsed().as_secs_f64();
        let cpu_us = total_cpu_us(&arguments.pids)? - cpu_before_us;
        let rss_mib = arguments
            .pids
            .iter()
            .map(|pid| process::rss_mb(*pid))
            .collect::<Result<Vec<f64>, BoxError>>()?;

        latencies.sort_unstable();
        let latency_at =
            |quantile: f64| latencies[((latencies.len() - 1) as f64 * quantile) as usize];
        let ops = latencies.len();

        println!(
            "{{\"case\":\"{}\",\"client\":\"native\",\"value_bytes\":{},\"in_flight\":{in_flight},\"ops\":{ops},\"ops_per_s\":{:.0},\
             \"p50_us\":{},\"p99_us\":{},\"max_us\":{},\"nodes_cpu_us_per_op\":{:.2},\"rss_mib\":{:.0?}}}",
            if reads { "read" } else { "put" },
            arguments.value_bytes,
            ops as f64 / seconds,
            latency_at(0.5),
            latency_at(0.99),
            latency_at(1.0),
            cpu_us as f64 / ops as f64,
            rss_mib,
        );
    }
    Ok(())
}

/// Returns the total CPU time of the members, in microseconds.
fn total_cpu_us(pids: &[u32]) -> Result<u64, BoxError> {
    pids.iter().map(|pid| process::cpu_us(*pid)).sum()
}

/// A connection to a leader, and the keys of the groups that it leads.
struct LeaderConnection {
    client: BoltClient,
    keys: Vec<String>,
}

fn connect_to_leaders(arguments: &Arguments) -> Result<Vec<LeaderConnection>, BoxError> {
    let groups = arguments.groups;
    let mut keys = vec![Vec::new(); groups];
    for key in (0..KEYS).map(|key| format!("key-{key:012}")) {
        // The members shard keys by their FNV-1a hash.
        let hash = fnv1a(key.bytes());
        keys[(hash % groups as u64) as usize].push(key);
    }

    let mut keys_by_leader = std::collections::BTreeMap::<String, Vec<String>>::new();
    for (group_index, keys) in keys.into_iter().enumerate() {
        let group = match group_index {
            0 => arguments.group.clone(),
            group_index => format!("{}-{group_index}", arguments.group),
        };
        keys_by_leader
            .entry(find_leader(arguments, &group)?)
            .or_default()
            .extend(keys);
    }

    let connect = |(leader, keys): (String, Vec<String>)| {
        BoltClient::connect(&leader).map(|client| LeaderConnection { client, keys })
    };
    Ok(keys_by_leader
        .into_iter()
        .map(connect)
        .collect::<io::Result<_>>()?)
}

/// Keeps a total of `in_flight` requests in flight across all lanes. Returns the latency of each
/// request, in microseconds.
fn run_on_all_leaders(
    lanes: &mut [LeaderConnection],
    arguments: &Arguments,
    in_flight: usize,
    reads: bool,
    stop_condition: StopCondition,
) -> Result<Vec<u32>, BoxError> {
    let in_flight_per_leader = in_flight.div_ceil(lanes.len());
    let mut latencies = Vec::new();
    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for LeaderConnection { client, keys } in lanes {
            let run = move || {
                client.generate_load(
                    keys,
                    arguments.value_bytes,
                    in_flight_per_leader,
                    reads,
                    stop_condition,
                )
            };
            threads.push(scope.spawn(run));
        }

        for thread in threads {
            let result = thread
                .join()
                .map_err(|_| io::Error::other("a load thread panicked"))?;
            latencies.extend(result?);
        }
        Ok(latencies)
    })
}

fn find_leader(arguments: &Arguments, group: &str) -> Result<String, BoxError> {
    for _ in 0..100 {
        for peer in &arguments.peers {
            let Ok(mut client) = BoltClient::connect(peer) else {
                continue;
            };

            let request = GetLeaderRequest {
                group_id: group.to_owned(),
                peer_id: Some(peer.clone()),
            };
            let message = Message::GetLeaderRequest(request);
            let mut content = Vec::new();
            message.encode(&mut content);
            client.send(message.class().as_bytes(), &content)?;
            client.flush()?;

            let mut leader = None;
            client.receive(|class, content| {
                if let Ok(Message::GetLeaderResponse(response)) =
                    Message::decode(class, content.to_vec().into())
                {
                    leader = Some(response.leader_id).filter(|leader| !leader.is_empty());
                }
                Ok(())
            })?;

            if let Some(leader) = leader {
                return Ok(leader.splitn(3, ':').take(2).collect::<Vec<_>>().join(":"));
            }
        }

        std::thread::sleep(Duration::from_millis(100));
    }
    Err("timed out waiting for a leader".into())
}

#[derive(Clone, Copy)]
enum StopCondition {
    AllKeys,
    Time(Instant),
}

struct BoltClient {
    stream: TcpStream,
    out: Vec<u8>,
    input: Vec<u8>,
    filled: usize,
    next_id: u32,
    random: u64,
}

impl BoltClient {
    fn connect(addr: &str) -> io::Result<Self> {
        let stream = TcpStream::connect(addr)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(Duration::from_secs(10)))?;
        Ok(Self {
            stream,
            out: Vec::new(),
            input: vec![0; 1 << 20],
            filled: 0,
            next_id: 0,
            random: 1,
        })
    }

    fn send(&mut self, class: &[u8], content: &[u8]) -> io::Result<()> {
        self.next_id += 1;
        let mut writer =
            FrameWriter::begin(&mut self.out, Head::request(self.next_id, 1, 5000), class);
        writer.content().extend_from_slice(content);
        writer.finish().map_err(io::Error::other)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.write_all(&self.out)?;
        self.out.clear();
        Ok(())
    }

    /// Reads from the socket once and passes each complete response to `on_response`. Returns the
    /// IDs of these responses.
    fn receive(
        &mut self,
        mut on_response: impl FnMut(&[u8], &[u8]) -> io::Result<()>,
    ) -> io::Result<Vec<u32>> {
        let mut ids = Vec::new();
        let bytes = self.stream.read(&mut self.input[self.filled..])?;
        if bytes == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.filled += bytes;

        let mut consumed = 0;
        while let Decoded::Frame { frame, bytes } =
            decode(&self.input[consumed..self.filled], 1 << 20).map_err(io::Error::other)?
        {
            if !matches!(frame.head.kind, Kind::Response { status: 0 }) {
                return Err(io::Error::other(format!("{:?}", frame.head)));
            }
            on_response(frame.class, frame.content)?;
            ids.push(frame.head.id);
            consumed += bytes;
        }

        self.input.copy_within(consumed..self.filled, 0);
        self.filled -= consumed;
        Ok(ids)
    }

    /// Keeps `in_flight` requests in flight. Returns the latency of each request, in microseconds.
    fn generate_load(
        &mut self,
        keys: &[String],
        value_bytes: usize,
        in_flight: usize,
        reads: bool,
        stop_condition: StopCondition,
    ) -> io::Result<Vec<u32>> {
        let mut outstanding: std::collections::HashMap<u32, Instant> =
            std::collections::HashMap::new();
        let mut latencies = Vec::new();
        let mut sent = 0;
        let value = vec![b'v'; value_bytes];
        let mut content = Vec::new();

        loop {
            let should_send = match stop_condition {
                StopCondition::AllKeys => sent < keys.len(),
                StopCondition::Time(end) => Instant::now() < end,
            };
            if !should_send && outstanding.is_empty() {
                return Ok(latencies);
            }

            let now = Instant::now();
            while should_send && outstanding.len() < in_flight {
                // Advance a linear congruential generator, whose high bits select the key.
                self.random = self
                    .random
                    .wrapping_mul(6_364_136_223_846_793_005)
                    .wrapping_add(1);
                let key_index = match stop_condition {
                    StopCondition::AllKeys => sent % keys.len(),
                    StopCondition::Time(_) => (self.random >> 33) as usize % keys.len(),
                };
                let key = &keys[key_index];

                // A request is an operation (1 = put, 2 = get), the key with its length, and the
                // value.
                content.clear();
                content.push(if reads { 2 } else { 1 });
                content.extend_from_slice(&(key.len() as u32).to_be_bytes());
                content.extend_from_slice(key.as_bytes());
                if !reads {
                    content.extend_from_slice(&value);
                }

                let class = b"harness.KvRequest";
                self.send(class, &content)?;
                outstanding.insert(self.next_id, now);
                sent += 1;
            }

            if !self.out.is_empty() {
                self.flush()?;
            }
            // A response starts with 0 on success.
            let ids = self.receive(|_, content| match content.first() {
                Some(0) => Ok(()),
                _ => Err(io::Error::other(
                    String::from_utf8_lossy(content).into_owned(),
                )),
            })?;

            let now = Instant::now();
            for id in ids {
                if let Some(sent_at) = outstanding.remove(&id) {
                    latencies.push(u32::try_from((now - sent_at).as_micros()).unwrap_or(u32::MAX));
                }
            }
        }
    }
}

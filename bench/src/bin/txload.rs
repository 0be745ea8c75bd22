//! Load generator for a Seata coordinator. One thread begins and commits many empty global
//! transactions concurrently. It uses far less CPU time than the coordinator.

use std::collections::HashMap;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use diwan_load::BoxError;
use diwan_load::histogram::Histogram;
use diwan_load::process::{cpu_us, rss_mb};
use diwan_wire_seata::frame::{Decoded, EncodingCodes, FRAME_BYTES_MAX, Kind, decode, write};
use diwan_wire_seata::{GlobalStatus, IdentifyRequest, Message, Xid, binary};
use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};

/// Keeps a fixed number of transactions in flight, and prints one JSON line per round.
#[derive(Parser)]
struct Arguments {
    /// Address of the coordinator
    #[arg(long, default_value = "127.0.0.1:8091")]
    tc: SocketAddr,
    /// Numbers of concurrent transactions, one round for each
    #[arg(long, value_delimiter = ',', default_value = "1,64,1024")]
    in_flight: Vec<usize>,
    /// Number of connections, at most one per concurrent transaction
    #[arg(long, default_value_t = 8)]
    connections: usize,
    /// Transactions started per second, evenly spaced. 0 means unlimited
    #[arg(long, default_value_t = 0)]
    rate: u64,
    /// Duration of a round, in seconds
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    /// Duration of the warm-up, in seconds
    #[arg(long, default_value_t = 2.0)]
    warmup: f64,
    /// Begin this many transactions and leave them open
    #[arg(long)]
    open: Option<u64>,
    /// Process ID of the coordinator
    #[arg(long)]
    pid: Option<u32>,
}

struct Connection {
    stream: TcpStream,
    input: Vec<u8>,
    output: Vec<u8>,
    next_id: i32,
    /// Start time of the transaction of each outstanding request, by request ID.
    start_times: HashMap<i32, Instant>,
}

impl Connection {
    fn send(&mut self, message: &Message, started_at: Instant) {
        let id = self.next_id;
        self.next_id = id.checked_add(1).unwrap_or(1);
        self.start_times.insert(id, started_at);
        write(
            &mut self.output,
            Kind::Request,
            EncodingCodes::DEFAULT,
            id,
            |out| {
                binary::encode(message, out);
            },
        );
    }

    fn begin_transaction(&mut self) {
        let begin = Message::GlobalBegin {
            timeout_ms: 60_000,
            name: "bench".to_owned(),
        };
        self.send(&begin, Instant::now());
    }

    fn flush(&mut self) -> io::Result<()> {
        while !self.output.is_empty() {
            match self.stream.write(&self.output) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(count) => drop(self.output.drain(..count)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

struct LoadGenerator {
    poll: Poll,
    events: Events,
    links: Vec<Connection>,
    buffer: Vec<u8>,
    histogram: Histogram,
    completed: u64,
    errors: u64,
    begun: u64,
}

impl LoadGenerator {
    /// Connects to the coordinator `tc`, and registers each connection as a transaction manager.
    fn connect(tc: SocketAddr, connections: usize) -> io::Result<Self> {
        let poll = Poll::new()?;
        let mut links = Vec::new();
        for index in 0..connections {
            let stream = std::net::TcpStream::connect(tc)?;
            stream.set_nodelay(true)?;
            stream.set_nonblocking(true)?;
            let mut stream = TcpStream::from_std(stream);
            let interest = Interest::READABLE | Interest::WRITABLE;
            poll.registry()
                .register(&mut stream, Token(index), interest)?;

            let mut link = Connection {
                stream,
                input: Vec::new(),
                output: Vec::new(),
                next_id: 1,
                start_times: HashMap::new(),
            };

            let identify = IdentifyRequest {
                version: "2.6.0".to_owned(),
                application_id: "bench".to_owned(),
                transaction_group: "bench".to_owned(),
                extra_data: String::new(),
            };
            link.send(&Message::RegisterTm(identify), Instant::now());
            link.flush()?;
            links.push(link);
        }

        Ok(Self {
            poll,
            events: Events::with_capacity(1024),
            links,
            buffer: vec![0; 256 << 10],
            histogram: Histogram::new(),
            completed: 0,
            errors: 0,
            begun: 0,
        })
    }

    /// Processes the responses of one poll. After each finished transaction, it begins a new one if
    /// `should_continue` returns true.
    fn poll_once(
        &mut self,
        timeout: Duration,
        commit: bool,
        mut should_continue: impl FnMut() -> bool,
    ) -> io::Result<()> {
        match self.poll.poll(&mut self.events, Some(timeout)) {
            Err(error) if error.kind() == ErrorKind::Interrupted => return Ok(()),
            other => other?,
        }

        for event in &self.events {
            let Some(link) = self.links.get_mut(event.token().0) else {
                continue;
            };
            loop {
                match link.stream.read(&mut self.buffer) {
                    Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                    Ok(count) => link.input.extend_from_slice(&self.buffer[..count]),
                    Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                    Err(error) => return Err(error),
                }
            }

            let mut consumed = 0;
            while let Ok(Decoded::Frame { frame, bytes }) =
                decode(&link.input[consumed..], FRAME_BYTES_MAX)
            {
                let response = binary::decode(frame.body).map_err(io::Error::other)?;
                let id = frame.id;
                consumed += bytes;
                // Ignore frames that do not respond to an outstanding request.
                let Some(started_at) = link.start_times.remove(&id) else {
                    continue;
                };

                match response {
                    Message::GlobalBeginResult { outcome, xid, .. }
                        if outcome.failure.is_none() =>
                    {
                        self.begun += 1;
                        let xid = Xid {
                            xid,
                            extra_data: String::new(),
                        };
                        // The commit inherits the start time, so the latency covers the whole
                        // transaction. Without `commit`, the transaction stays open.
                        if commit {
                            link.send(&Message::GlobalCommit(xid), started_at);
                        } else if should_continue() {
                            link.begin_transaction();
                        }
                    }
                    Message::GlobalCommitResult(_, status) => {
                        self.completed += 1;
                        self.errors += u64::from(status != GlobalStatus::Committed);
                        let ns = u64::try_from(started_at.elapsed().as_nanos()).unwrap_or(u64::MAX);
                        self.histogram.record(ns);
                        if should_continue() {
                            link.begin_transaction();
                        }
                    }
                    Message::RegisterTmResult(_) => {}
                    _ => self.errors += 1,
                }
            }

            link.input.drain(..consumed);
        }

        self.links.iter_mut().try_for_each(Connection::flush)
    }

    fn run_round(&mut self, in_flight: usize, seconds: f64, rate: u64) -> io::Result<f64> {
        self.histogram.clear();
        (self.completed, self.errors) = (0, 0);
        let started_at = Instant::now();
        let duration = Duration::from_secs_f64(seconds);
        let links = self.links.len().min(in_flight);
        let mut started = 0;

        if rate == 0 {
            for number in 0..in_flight {
                self.links[number % links].begin_transaction();
            }
            self.links.iter_mut().try_for_each(Connection::flush)?;
            while started_at.elapsed() < duration {
                self.poll_once(Duration::from_millis(10), true, || {
                    started_at.elapsed() < duration
                })?;
            }
        } else {
            while started_at.elapsed() < duration {
                let due = (started_at.elapsed().as_secs_f64() * rate as f64) as u64;
                while started < due {
                    self.links[started as usize % links].begin_transaction();
                    started += 1;
                }
                self.links.iter_mut().try_for_each(Connection::flush)?;
                self.poll_once(Duration::from_millis(1), true, || false)?;
            }
        }

        let elapsed_s = started_at.elapsed().as_secs_f64();
        // Wait for the outstanding responses before the next round.
        while self.links.iter().any(|link| !link.start_times.is_empty()) {
            self.poll_once(Duration::from_millis(10), true, || false)?;
        }
        Ok(elapsed_s)
    }
}

/// Runs a warm-up and one round for each value of `--in-flight`, and prints a JSON line per round.
fn run_benchmark(arguments: &Arguments) -> Result<(), BoxError> {
    let in_flight_max = arguments.in_flight.iter().copied().max().unwrap_or(1);
    let mut load = LoadGenerator::connect(
        arguments.tc,
        arguments.connections.min(in_flight_max.max(1)),
    )?;

    if let Some(open) = arguments.open {
        return leave_transactions_open(&mut load, open, in_flight_max, arguments.pid);
    }

    if arguments.warmup > 0.0 {
        load.run_round(in_flight_max, arguments.warmup, 0)?;
    }

    for in_flight in &arguments.in_flight {
        let cpu_before_us = arguments.pid.map(cpu_us).transpose()?;
        let elapsed_s = load.run_round(*in_flight, arguments.seconds, arguments.rate)?;
        let cpu_after_us = arguments.pid.map(cpu_us).transpose()?;
        let cpu = match (cpu_before_us, cpu_after_us) {
            (Some(cpu_before_us), Some(cpu_after_us)) => {
                (cpu_after_us - cpu_before_us) as f64 / load.completed.max(1) as f64
            }
            _ => 0.0,
        };

        let rss = arguments.pid.map(rss_mb).transpose()?.unwrap_or(0.0);
        println!(
            "{{\"in_flight\": {in_flight}, \"rate\": {}, \"tx\": {}, \"wrong\": {}, \"tx_per_s\": {:.0}, \"p50_us\": {:.0}, \
             \"p99_us\": {:.0}, \"max_us\": {:.0}, \"server_cpu_us_per_tx\": {cpu:.2}, \"server_rss_mb\": {rss:.1}}}",
            arguments.rate,
            load.completed,
            load.errors,
            load.completed as f64 / elapsed_s,
            load.histogram.quantile_us(0.5),
            load.histogram.quantile_us(0.99),
            load.histogram.max_us(),
        );
    }
    Ok(())
}

/// Begins `open` transactions without committing them, and prints the coordinator's memory usage.
fn leave_transactions_open(
    load: &mut LoadGenerator,
    open: u64,
    in_flight_max: usize,
    pid: Option<u32>,
) -> Result<(), BoxError> {
    let mut remaining = open.saturating_sub(in_flight_max as u64);
    for number in 0..in_flight_max {
        let links = load.links.len();
        load.links[number % links].begin_transaction();
    }
    load.links.iter_mut().try_for_each(Connection::flush)?;

    while load.begun < open {
        load.poll_once(Duration::from_millis(10), false, || {
            let has_more = remaining > 0;
            remaining -= u64::from(has_more);
            has_more
        })?;
    }

    let rss = pid.map(rss_mb).transpose()?;
    println!(
        "{{\"open\": {}, \"server_rss_mb\": {:.1}}}",
        load.begun,
        rss.unwrap_or(0.0)
    );
    Ok(())
}

fn main() -> ExitCode {
    match run_benchmark(&Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

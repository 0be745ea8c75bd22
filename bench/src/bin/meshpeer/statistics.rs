//! The result of a load run.

use std::time::{Duration, Instant};

use diwan_load::BoxError;
use diwan_load::histogram::Histogram;
use diwan_load::process;

pub(crate) struct LoadStatistics {
    /// Process ID of the proxy, and its CPU time at the start.
    pid: u32,
    cpu_us: u64,
    start: Instant,
    latency: Histogram,
    successes: u64,
    pub(crate) errors: u64,
}

impl LoadStatistics {
    pub(crate) fn start(pid: u32) -> Result<Self, BoxError> {
        Ok(Self {
            pid,
            cpu_us: process::cpu_us(pid)?,
            start: Instant::now(),
            latency: Histogram::new(),
            successes: 0,
            errors: 0,
        })
    }

    pub(crate) fn record_success(&mut self, elapsed: Duration) {
        self.successes += 1;
        self.latency.record(elapsed.as_nanos() as u64);
    }

    /// Prints one JSON line, as rpcload does.
    pub(crate) fn print_json(&self, bytes: usize) -> Result<(), BoxError> {
        let Self {
            pid,
            latency,
            successes,
            errors,
            ..
        } = self;

        let elapsed = self.start.elapsed().as_secs_f64();
        let cpu = (process::cpu_us(*pid)? - self.cpu_us) as f64;
        println!(
            "{{\"requests\":{successes},\"errors\":{errors},\"unanswered\":0,\"req_per_s\":{:.0},\"p50_us\":{:.1},\"p99_us\":{:.1},\"max_us\":{:.1},\"cpu_us_per_req\":{:.2},\"server_cores\":{:.2},\"rss_mb\":{:.1},\"response_bytes\":{bytes}}}",
            *successes as f64 / elapsed,
            latency.quantile_us(0.5),
            latency.quantile_us(0.99),
            latency.max_us(),
            cpu / (*successes).max(1) as f64,
            cpu / 1e6 / elapsed,
            process::rss_mb(*pid)?,
        );
        Ok(())
    }
}

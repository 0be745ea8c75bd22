//! Benchmark of decoding a request's head and one string argument. Reports nanoseconds per request
//! on one thread, as the best of 15 rounds.

#![expect(clippy::disallowed_methods, reason = "a benchmark reads the clock")]

use std::hint::black_box;
use std::time::Instant;

use diwan_wire_bolt::{Decoded, decode};
use diwan_wire_hessian::{Decoder, Limits};
use diwan_wire_sofarpc::Request;

const ROUNDS: usize = 15;

/// A call of Java's client 5.13.2 with one string of 100 characters.
const ECHO_FRAME: &[u8] = include_bytes!("../../../bench/frames/bolt-echo100.bin");

fn main() {
    // Iterations per round. Pass a small number under callgrind.
    let iterations: usize = std::env::args()
        .nth(1)
        .and_then(|iterations| iterations.parse().ok())
        .unwrap_or(50_000);

    let Ok(Decoded::Frame { frame, .. }) = decode(ECHO_FRAME, 1 << 20) else {
        panic!("the recording is not a complete frame");
    };

    let round = || {
        let start = Instant::now();
        for _ in 0..iterations {
            let mut decoder = Decoder::with(black_box(frame.content), None, Limits::default());
            black_box(Request::read(&frame, &mut decoder).is_ok());
            black_box(decoder.str().is_ok());
        }
        start.elapsed().as_nanos() as f64 / iterations as f64
    };

    let best_ns = (0..ROUNDS).map(|_| round()).fold(f64::INFINITY, f64::min);
    println!("request head and one string: {best_ns:.1} ns");
}

//! Measures the time and the allocations to encode and decode the sample order in the draft
//! dialect, on one thread. `com.diwan.bench.Main hessianbench` is the Java equivalent. Pass a name
//! to run one case: `hessian "decode typed"`.

use std::hint::black_box;
use std::time::{Duration, Instant};

use diwan::hessian::{Decode, Decoder, Dialect, Encode, Encoder, Value};
use diwan_bench::counting::{CountingAllocator, count_allocations, thread_allocations};
use diwan_bench::{Order, recorded_order};

#[global_allocator]
static COUNTING: CountingAllocator = CountingAllocator;

const ROUNDS: usize = 9;
const ROUND_DURATION: Duration = Duration::from_millis(300);

fn main() {
    let order = recorded_order();
    let mut bytes = Vec::new();
    order.encode(&mut Encoder::new(Dialect::Draft, &mut bytes));
    println!("encoded {} bytes", bytes.len());

    let mut out = Vec::with_capacity(4096);
    measure_and_print("encode typed", || {
        out.clear();
        order.encode(&mut Encoder::new(Dialect::Draft, &mut out));
        black_box(&out);
    });

    measure_and_print("decode typed", || {
        black_box(Order::decode(&mut Decoder::new(&bytes)).is_ok());
    });
    measure_and_print("decode Value", || {
        black_box(Decoder::new(&bytes).value().is_ok());
    });

    let value: Value<'_> = Decoder::new(&bytes).value().unwrap_or_default();
    measure_and_print("encode Value", || {
        out.clear();
        value.encode(&mut Encoder::new(Dialect::Draft, &mut out));
        black_box(&out);
    });

    measure_and_print("skip", || {
        black_box(Decoder::new(&bytes).skip().is_ok());
    });
}

fn measure_and_print(case_name: &str, mut work: impl FnMut()) {
    if std::env::args()
        .nth(1)
        .is_some_and(|selected| selected != case_name)
    {
        return;
    }

    count_allocations(true);
    let before = thread_allocations();
    work();
    let allocations = thread_allocations() - before;
    count_allocations(false);

    let mut rounds: Vec<f64> = (0..ROUNDS)
        .map(|_| {
            let started = Instant::now();
            let mut iterations = 0;
            while started.elapsed() < ROUND_DURATION {
                (0..1000).for_each(|_| work());
                iterations += 1000;
            }
            started.elapsed().as_nanos() as f64 / f64::from(iterations)
        })
        .collect();

    rounds.sort_by(f64::total_cmp);
    println!(
        "{case_name}: median {:.0} ns, min {:.0}, max {:.0}, {allocations} allocations",
        rounds[ROUNDS / 2],
        rounds[0],
        rounds[ROUNDS - 1]
    );
}

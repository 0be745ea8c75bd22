//! Measures the time of a guarded call, in nanoseconds, with Diwan and with other crates in
//! alternating rounds. Run it with `cargo run --release`.

use std::alloc::{GlobalAlloc, Layout, System};
use std::hint::black_box;
use std::num::NonZeroU32;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Barrier};
use std::time::Instant;

use diwan_app_guard::{Call, Decision, Entry, Guard, Resource, Rules};
use failsafe::CircuitBreaker as _;

struct Counting;
static ALLOCATIONS: AtomicU64 = AtomicU64::new(0);
static BYTES: AtomicU64 = AtomicU64::new(0);

// SAFETY: every call is forwarded unchanged to the system allocator.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.fetch_add(1, Relaxed);
        BYTES.fetch_add(layout.size() as u64, Relaxed);
        unsafe { System.alloc(layout) }
    }
    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        BYTES.fetch_sub(layout.size() as u64, Relaxed);
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

const CALLS: u64 = 2_000_000;
const ROUNDS: usize = 3;

/// Makes one guarded call without reading the clock. The simulated time advances by one microsecond
/// per call.
fn guarded(resource: &Resource, now_ns: &mut u64) {
    let call = Call {
        is_inbound: false,
        ..Call::default()
    };
    let mut entry = Entry::default();
    *now_ns += 1_000;
    if black_box(resource.check(&call, &mut entry, *now_ns)) == Decision::Pass {
        resource.end(&call, &entry, *now_ns + 500, false);
    }
}

/// Returns the mean time of a call in nanoseconds. Each thread gets its own closure from `one`.
fn time(threads: usize, calls: u64, one: &(dyn Fn() -> Box<dyn FnMut() + Send> + Sync)) -> f64 {
    let barrier = Arc::new(Barrier::new(threads));
    let spent = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..threads)
            .map(|_| {
                let barrier = barrier.clone();
                scope.spawn(move || {
                    let mut one = one();
                    for _ in 0..1_000 {
                        one();
                    }
                    barrier.wait();
                    let began = Instant::now();
                    for _ in 0..calls {
                        one();
                    }
                    began.elapsed().as_nanos() as f64 / calls as f64
                })
            })
            .collect();
        threads
            .into_iter()
            .map(|thread| thread.join().unwrap())
            .collect::<Vec<_>>()
    });
    spent.iter().sum::<f64>() / spent.len() as f64
}

/// A case's name, number of threads, calls per thread, and a factory for the call to measure.
type Case<'a> = (
    &'a str,
    usize,
    u64,
    Box<dyn Fn() -> Box<dyn FnMut() + Send> + Sync>,
);

/// Compares the time of a guarded call with that of three other crates, and then measures the
/// guard's allocations and its memory per resource.
fn main() {
    let guard = Guard::default();

    // The limits are so high that every call passes.
    let rules = r#"{"flow": [{"resource": "r", "count": 1e9}], "degrade": [{"resource": "r", "grade": 1, "count": 0.5, "timeWindow": 1}]}"#;
    guard.set_rules(Rules::parse(rules).unwrap());

    // Returns a factory for guarded calls to the resource `name`.
    let of = |name: &str| {
        let resource = guard.resource(name);
        move || -> Box<dyn FnMut() + Send> {
            let resource = resource.clone();
            let mut now_ns = 1_700_000_000_000_000_000;
            Box::new(move || guarded(&resource, &mut now_ns))
        }
    };

    // Set up the other crates with limits that are never reached.
    let governor = Arc::new(governor::RateLimiter::direct(governor::Quota::per_second(
        NonZeroU32::MAX,
    )));
    let breaker = failsafe::Config::new().build();
    sentinel_core::init_default().unwrap();
    sentinel_core::flow::load_rules(vec![Arc::new(sentinel_core::flow::Rule {
        resource: "r".into(),
        threshold: 1e9,
        ..Default::default()
    })]);
    let cases: Vec<Case<'_>> = vec![
        (
            "diwan: limit, breaker, statistics",
            1,
            CALLS,
            Box::new(of("r")),
        ),
        (
            "diwan: with rules, two threads",
            2,
            CALLS,
            Box::new(of("r")),
        ),
        ("diwan: no rules", 1, CALLS, Box::new(of("free"))),
        (
            "governor: limit",
            1,
            CALLS,
            Box::new(move || {
                let governor = governor.clone();
                Box::new(move || drop(black_box(governor.check())))
            }),
        ),
        (
            "failsafe: breaker",
            1,
            CALLS,
            Box::new(move || {
                let breaker = breaker.clone();
                Box::new(move || drop(black_box(breaker.call(|| Ok::<(), ()>(())))))
            }),
        ),
        (
            "sentinel-core: limit",
            1,
            CALLS / 10,
            Box::new(|| {
                Box::new(|| {
                    if let Ok(entry) = sentinel_core::EntryBuilder::new("r".into()).build() {
                        entry.exit();
                    }
                })
            }),
        ),
        (
            "sentinel-core: limit, two threads",
            2,
            CALLS / 10,
            Box::new(|| {
                Box::new(|| {
                    if let Ok(entry) = sentinel_core::EntryBuilder::new("r".into()).build() {
                        entry.exit();
                    }
                })
            }),
        ),
    ];

    // The cases alternate, so that a slow period of the host affects all of them.
    let mut found = vec![Vec::new(); cases.len()];
    for _ in 0..ROUNDS {
        for (place, (_, threads, calls, one)) in cases.iter().enumerate() {
            found[place].push(time(*threads, *calls, &**one));
        }
    }
    for ((name, ..), mut times) in cases.iter().zip(found) {
        times.sort_by(f64::total_cmp);
        println!(
            "{name:40} {:8.1} ns (from {:.1} to {:.1})",
            times[ROUNDS / 2],
            times[0],
            times[ROUNDS - 1]
        );
    }

    // Count the allocations of calls to a resource that has rules.
    let resource = guard.resource("r");
    let before = ALLOCATIONS.load(Relaxed);
    let mut now_ns = 1_800_000_000_000_000_000;
    (0..100_000).for_each(|_| guarded(&resource, &mut now_ns));
    println!(
        "{:40} {:8}",
        "allocations in 100,000 calls",
        ALLOCATIONS.load(Relaxed) - before
    );

    // Measure the memory of 100,000 resources that each match both rules.
    let all = r#"{"flow": [{"resource": "x.*", "count": 100, "regex": true}], "degrade": [{"resource": "x.*", "regex": true, "grade": 1, "count": 0.5, "timeWindow": 1}]}"#;
    guard.set_rules(Rules::parse(all).unwrap());
    let before = BYTES.load(Relaxed);
    (0..100_000).for_each(|number| drop(guard.resource(&format!("x{number}"))));
    println!(
        "{:40} {:8} bytes",
        "a resource with two rules",
        (BYTES.load(Relaxed) - before) / 100_000
    );
}

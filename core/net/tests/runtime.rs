//! The runtime of the node and its workers.

use std::sync::{Arc, Barrier};
use std::time::Duration;

use diwan_core_net::new_runtime;
use diwan_testkit::eventually;

const BURST_THREADS: usize = 16;

thread_local! {
    /// Holds a reference for as long as its thread lives.
    static ALIVE: std::cell::Cell<Option<Arc<Barrier>>> = const { std::cell::Cell::new(None) };
}

#[test]
fn occasional_blocking_work_does_not_keep_the_threads_of_a_burst_alive() {
    let runtime = new_runtime().unwrap();
    let all_started = Arc::new(Barrier::new(BURST_THREADS + 1));
    for _ in 0..BURST_THREADS {
        let all_started = all_started.clone();
        runtime.spawn_blocking(move || {
            all_started.wait();
            ALIVE.set(Some(all_started));
        });
    }
    all_started.wait();

    eventually("most threads of the burst have ended", || {
        let work = runtime.spawn_blocking(|| ());
        runtime.block_on(work).unwrap();
        std::thread::sleep(Duration::from_millis(50));

        Arc::strong_count(&all_started) < BURST_THREADS / 2
    });
}

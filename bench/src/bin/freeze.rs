//! Measures how long a snapshot blocks a state machine with a large state:
//! `freeze [ENTRIES [VALUE_BYTES]]`.
//!
//! It freezes a [`Table`] and writes to it while the frozen view exists. For comparison, it clones
//! a `HashMap` with the same entries. Finally, it writes a snapshot of `ENTRIES` waiting sagas
//! while new sagas start.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use diwan_service_saga::engine::{Command, Config, Sagas};
use diwan_service_saga::host::Shared;
use diwan_storage_log::Table;
use serde_json::json;

const WRITES: u64 = 200_000;

fn measure_elapsed<T>(action: impl FnOnce() -> T) -> (T, Duration) {
    let started_at = Instant::now();
    let value = action();
    (value, started_at.elapsed())
}

/// Maps consecutive numbers to scattered keys.
fn scattered_key(number: u64, entries: u64) -> u64 {
    number.wrapping_mul(0x9E37_79B9_7F4A_7C15) % entries
}

fn start_saga(sagas: &mut Sagas, number: u64) {
    let command = Command::Start {
        id: number.to_string().into(),
        machine: "one".into(),
        tenant: "t".into(),
        business_key: None,
        params: [("a".into(), json!(number).into())].into_iter().collect(),
    };
    let started = sagas.apply(1, command, &mut Vec::new());
    started.expect("cannot start the saga");
}

fn measure_saga_snapshot(count: u64) {
    let state = json!({"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "m", "Input": [{"a": "$.[a]"}]});
    let machine = json!({"Name": "one", "StartState": "S", "Version": "1", "States": {"S": state}});

    let config = Config {
        sagas_max: usize::MAX,
        ..Config::default()
    };
    let (shared, _signals) = Shared::new(config, None);

    let define = Command::Define {
        tenant: "t".into(),
        text: machine.to_string(),
    };
    let defined = shared.lock().apply(0, define, &mut Vec::new());
    defined.expect("cannot define the saga");

    (0..count).for_each(|number| start_saga(&mut shared.lock(), number));
    let (write, freeze_time) = measure_elapsed(|| shared.machine().snapshot());
    let writer = std::thread::spawn(move || measure_elapsed(|| write(&mut std::io::sink())));

    let mut slowest = Duration::ZERO;
    let mut number = count;
    while !writer.is_finished() {
        number += 1;
        let ((), elapsed) = measure_elapsed(|| start_saga(&mut shared.lock(), number));
        slowest = slowest.max(elapsed);
        std::thread::sleep(Duration::from_micros(100));
    }

    let (written, write_time) = writer.join().expect("the snapshot writer panicked");
    written.expect("cannot write the snapshot");
    println!(
        "{count} sagas frozen in {freeze_time:.1?}, written in {write_time:.1?}; meanwhile {} started, the slowest in {slowest:.1?}",
        number - count
    );
}

fn main() {
    let mut arguments = std::env::args().skip(1).map(|text| text.parse::<u64>());
    let mut next_argument_or = |default| arguments.next().and_then(Result::ok).unwrap_or(default);
    let entries = next_argument_or(1 << 20);
    let value_bytes = next_argument_or(1024);
    let value = || bytes::Bytes::from(vec![7; usize::try_from(value_bytes).unwrap_or(0)]);

    let mut table = Table::new(1);
    let ((), fill_time) = measure_elapsed(|| {
        for number in 0..entries {
            table.insert(number, value());
        }
    });

    // Overwrites scattered keys, and returns the mean and the maximum time of a write.
    let measure_writes = |table: &mut Table<u64, bytes::Bytes>| {
        let mut slowest = Duration::ZERO;
        let ((), total_time) = measure_elapsed(|| {
            for number in 0..WRITES {
                let ((), elapsed) =
                    measure_elapsed(|| drop(table.insert(scattered_key(number, entries), value())));
                slowest = slowest.max(elapsed);
            }
        });
        (total_time / u32::try_from(WRITES).unwrap_or(1), slowest)
    };

    let (mean, slowest) = measure_writes(&mut table);
    println!(
        "{entries} entries of {value_bytes} B, filled in {fill_time:.1?}; write mean {mean:.0?}, \
         max {slowest:.1?}"
    );

    // A clone of a table is a frozen view. Repeat the writes while it exists.
    let (frozen, freeze_time) = measure_elapsed(|| table.clone());
    let (mean, slowest) = measure_writes(&mut table);
    println!("Table frozen in {freeze_time:.1?}; write mean {mean:.0?}, max {slowest:.1?}");

    // For comparison, a snapshot of a `HashMap` must copy all entries.
    let map: HashMap<u64, bytes::Bytes> = frozen
        .iter()
        .map(|(key, value)| (*key, value.clone()))
        .collect();
    let (copy, clone_time) = measure_elapsed(|| map.clone());
    println!(
        "HashMap cloned in {clone_time:.1?} ({} entries)",
        copy.len()
    );

    drop((table, frozen, map, copy));
    measure_saga_snapshot(entries);
}

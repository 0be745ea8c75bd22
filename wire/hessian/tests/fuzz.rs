//! Runs the fuzz targets on a corpus and on seeded corruptions of it. A failure prints its seed.
//! `HESSIAN_LONG` runs ten times as many seeds.

use diwan_wire_hessian::testing::{Random, fuzz_draft, fuzz_final, generate, mutate};
use diwan_wire_hessian::{Dialect, Encode, Encoder, Value};

use crate::bolt::bolt_content;
use crate::corpus::{FILES, parse_cases};

/// A fuzz target.
type FuzzTarget = fn(&[u8]);

const DIALECTS: [(Dialect, FuzzTarget); 2] =
    [(Dialect::Draft, fuzz_draft), (Dialect::Final, fuzz_final)];

fn seed_range(count: u64) -> std::ops::Range<u64> {
    0..if std::env::var_os("HESSIAN_LONG").is_some() {
        count * 10
    } else {
        count
    }
}

/// Guard that prints the seed if a target panics.
struct SeedReporter<'s>(&'s str, u64);

impl Drop for SeedReporter<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{} seed {}", self.0, self.1);
        }
    }
}

fn encode_to_bytes(dialect: Dialect, value: &Value<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    value.encode(&mut Encoder::new(dialect, &mut bytes));
    bytes
}

/// Runs both dialects on Java's output and on whole request frames, both intact and corrupted.
#[test]
fn corpus_and_its_mutations_pass_the_fuzz_targets() {
    let mut corpus: Vec<(String, Vec<u8>)> = Vec::new();
    for (_, file) in FILES {
        corpus.extend(parse_cases(file).map(|(name, bytes)| (name.to_string(), bytes)));
    }
    for frame in [
        &include_bytes!("golden/bolt-order.bin")[..],
        include_bytes!("golden/bolt-echo100.bin"),
    ] {
        corpus.push(("bolt".into(), bolt_content(frame).to_vec()));
    }
    corpus.push((
        "dubbo".into(),
        include_bytes!("golden/dubbo-order.bin")[16..].to_vec(),
    ));

    for (name, bytes) in &corpus {
        // Long strings and byte arrays gain little from many mutations.
        let seed_count = if bytes.len() > 4096 { 4 } else { 60 };
        for seed in seed_range(seed_count) {
            let _seed = SeedReporter(name, seed);
            let mut corrupted = bytes.clone();
            if seed > 0 {
                mutate(&mut corrupted, &mut Random::new(seed));
            }

            fuzz_draft(&corrupted);
            fuzz_final(&corrupted);
        }
    }
}

#[test]
fn mutated_random_bodies_pass_the_fuzz_targets() {
    for seed in seed_range(5_000) {
        let _seed = SeedReporter("random body", seed);
        let mut random = Random::new(seed);
        let value = generate(random.number());
        for (dialect, fuzz) in DIALECTS {
            let mut bytes = encode_to_bytes(dialect, &value);
            mutate(&mut bytes, &mut random);
            fuzz(&bytes);
        }
    }
}

#[test]
fn random_bytes_pass_the_fuzz_targets() {
    for seed in seed_range(5_000) {
        let _seed = SeedReporter("noise", seed);
        let mut random = Random::new(seed);
        let length = random.below(200);
        let bytes: Vec<u8> = (0..length).map(|_| random.number() as u8).collect();
        fuzz_draft(&bytes);
        fuzz_final(&bytes);
    }
}

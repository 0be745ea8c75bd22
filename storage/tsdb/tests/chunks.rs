use diwan_storage_tsdb::{read_series, write_series};
use diwan_wire_samples::{STALE_MARKER, Sample};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

/// Checks that the samples survive compression bit for bit, and returns the bits per sample.
fn assert_round_trip(samples: impl IntoIterator<Item = (i64, f64)>) -> f64 {
    let samples = Vec::from_iter(
        samples
            .into_iter()
            .map(|(time_ms, value)| Sample { time_ms, value }),
    );

    let mut bytes = Vec::new();
    let mut decoded = Vec::new();
    write_series("key", &samples, &mut bytes);
    assert_eq!(read_series(&mut &bytes[..], &mut decoded), Some("key"));

    let bits = |series: &[Sample]| {
        Vec::from_iter(
            series
                .iter()
                .map(|sample| (sample.time_ms, sample.value.to_bits())),
        )
    };
    assert_eq!(bits(&decoded), bits(&samples));
    bytes.len() as f64 * 8.0 / samples.len() as f64
}

#[test]
fn typical_series_compress_to_few_bits_per_sample() {
    let scraped = |value: &dyn Fn(i64) -> f64| {
        assert_round_trip((0..480).map(|index| (1_800_000_000_000 + index * 15_000, value(index))))
    };
    let noise = |index: i64| (index * index * 7_919 + index * 104_729) % 101;
    assert!(scraped(&|_| 3.25) < 1.6);
    assert!(scraped(&|index| (1_000_000 + index * 15) as f64) < 1.8);
    assert!(scraped(&|index| (index * 100 + noise(index)) as f64) < 10.5);
    assert!(scraped(&|index| noise(index) as f64 / 100.0) < 10.5);
    assert!(scraped(&|index| if index == 9 { STALE_MARKER } else { 1.0 }) < 3.0);
}

fn any_value() -> impl Strategy<Value = f64> {
    prop_oneof![
        (-5..5).prop_map(f64::from),
        (any::<i32>(), 0..17).prop_map(|(digits, scale)| f64::from(digits) / 10_f64.powi(scale)),
        any::<u64>().prop_map(f64::from_bits),
        prop::sample::select(vec![
            STALE_MARKER,
            f64::NAN,
            -0.0,
            f64::INFINITY,
            i64::MIN as f64,
            i64::MAX as f64
        ]),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1_000, rng_seed: RngSeed::Fixed(44), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn compression_is_lossless(runs in prop::collection::vec((prop_oneof![14_990..15_010_i64, any::<i64>()], any_value(), 1..7_usize), 1..30)) {
        let mut time_ms = 0_i64;
        let repeated = runs.into_iter().flat_map(|(step, value, count)| std::iter::repeat_n((step, value), count));
        assert_round_trip(repeated.map(|(step, value)| {
            time_ms = time_ms.wrapping_add(step);
            (time_ms, value)
        }));
    }

    #[test]
    fn any_bytes_decode_to_a_bounded_result(count: u8, bytes in prop::collection::vec(prop_oneof![Just(0), any::<u8>()], 0..100)) {
        let (input, mut samples) = ([&[0, count % 128, bytes.len() as u8], &bytes[..]].concat(), Vec::new());
        read_series(&mut &input[..], &mut samples);
        prop_assert!(samples.len() <= bytes.len() * 8);
    }
}

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| diwan_service_metrics::rules::fuzz::fuzz_rules(data));

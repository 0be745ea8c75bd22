#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| diwan_service_config::fuzz::fuzz_values(data));

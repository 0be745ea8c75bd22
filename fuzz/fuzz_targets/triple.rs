#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| diwan_triple::fuzz::fuzz_stream(data));

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| diwan_xxl::fuzz::fuzz_xxl(data));

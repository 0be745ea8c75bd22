#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| diwan_observe::api::fuzz_edge(data));

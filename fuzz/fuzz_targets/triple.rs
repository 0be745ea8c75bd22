#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| diwan_wire_triple::fuzz::fuzz_stream(data));

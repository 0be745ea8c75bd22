#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| diwan_wire_samples::fuzz::fuzz_decoders(data));

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| diwan_wire_java::fastjson2::fuzz::fuzz_body(data));

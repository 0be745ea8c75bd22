#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| diwan_proxy_mesh::fuzz::fuzz_configuration(data));

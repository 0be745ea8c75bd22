#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| diwan_storage_external_protocol::fuzz::fuzz_blocks(data));

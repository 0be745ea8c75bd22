#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| diwan_storage_replica::fuzz::fuzz_hello(data));

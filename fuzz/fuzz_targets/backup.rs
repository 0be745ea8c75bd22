#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| diwan_storage_backup::fuzz::fuzz_backup(data));

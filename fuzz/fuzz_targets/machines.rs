#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| diwan_service_saga::fuzz::fuzz_machines(data));

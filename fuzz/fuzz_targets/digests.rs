#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| diwan_app_trace::fuzz::fuzz_logs(data));

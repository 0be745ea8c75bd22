#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| diwan_service_job::fuzz::fuzz_jobs(data));

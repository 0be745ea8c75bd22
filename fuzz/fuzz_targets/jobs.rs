#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| diwan_scheduler::fuzz::fuzz_jobs(data));

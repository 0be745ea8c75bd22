#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| diwan_service_mq::fuzz::fuzz_log(data));

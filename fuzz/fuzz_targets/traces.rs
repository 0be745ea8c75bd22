#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| diwan_service_trace::api::fuzz_api_parsers(data));

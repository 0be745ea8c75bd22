#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| diwan_tool_migrate::fuzz::fuzz_nacos_dump(data));

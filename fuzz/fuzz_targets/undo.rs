#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| diwan_tool_tx_explain::fuzz::fuzz_undo_log(data));

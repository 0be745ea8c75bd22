#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| diwan_wire_dubbo::fuzz::fuzz_frames(data));

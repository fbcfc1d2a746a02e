#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| drivers::monitor_line::run(data));

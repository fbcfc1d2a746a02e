#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| drivers::dump_payload(data));

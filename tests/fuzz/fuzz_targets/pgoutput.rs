#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| drivers::pgoutput::run(data));

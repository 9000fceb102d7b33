//! Any bytes for the target `sasl` of `znode_testing::__private::fuzzing`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| znode_testing::__private::fuzzing::run("sasl", bytes));

//! Any bytes for the target `admin_http` of `znode_testing::__private::fuzzing`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| znode_testing::__private::fuzzing::run("admin_http", bytes));

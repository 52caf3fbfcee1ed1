//! Fuzzes the reader of `_redirects`.
#![no_main]

use cluster_gateway::fuzzing as reader;

libfuzzer_sys::fuzz_target!(init: guided_fuzzing::begin_with(&reader::samples()), |bytes: &[u8]| reader::check(bytes));

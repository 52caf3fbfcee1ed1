//! Fuzzes the readers of requests for many blocks, and of their answers.
#![no_main]

use cluster_net::fuzzing as reader;

libfuzzer_sys::fuzz_target!(init: guided_fuzzing::begin_with(&reader::samples()), |bytes: &[u8]| reader::check(bytes));

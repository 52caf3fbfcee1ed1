//! Fuzzes the reader of lists of neighbors.
#![no_main]

use cluster_net::links_fuzzing as reader;

libfuzzer_sys::fuzz_target!(init: guided_fuzzing::begin_with(&reader::samples()), |bytes: &[u8]| reader::check(bytes));

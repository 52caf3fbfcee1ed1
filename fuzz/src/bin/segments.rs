//! Fuzzes the readers of segments.
#![no_main]

use cluster_embedded::store::fuzzing as reader;

libfuzzer_sys::fuzz_target!(init: guided_fuzzing::begin_with(&reader::samples()), |bytes: &[u8]| reader::check(bytes));

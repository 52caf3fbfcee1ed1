//! Fuzzes the reader of IPNS records.
#![no_main]

use cluster_embedded::fuzzing_names as reader;

libfuzzer_sys::fuzz_target!(init: guided_fuzzing::begin_with(&reader::samples()), |bytes: &[u8]| reader::check(bytes));

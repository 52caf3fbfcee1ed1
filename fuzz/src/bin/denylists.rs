//! Fuzzes the reader of denylists.
#![no_main]

use cluster_embedded::fuzzing_denylists as reader;

libfuzzer_sys::fuzz_target!(init: guided_fuzzing::begin_with(&reader::samples()), |bytes: &[u8]| reader::check(bytes));

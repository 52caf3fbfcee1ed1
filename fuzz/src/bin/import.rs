//! Fuzzes the reader of imports.
#![no_main]

use cluster_node::fuzzing_imports as reader;

libfuzzer_sys::fuzz_target!(init: guided_fuzzing::begin_with(&reader::samples()), |bytes: &[u8]| reader::check(bytes));

//! Fuzzes the readers of requests and records.
#![no_main]

#[path = "../../../crates/cluster-types/tests/it/fuzz/entries.rs"]
mod reader;

libfuzzer_sys::fuzz_target!(init: guided_fuzzing::begin_with(&reader::samples()), |bytes: &[u8]| reader::check(bytes));
